package mirror

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// attempts bounds the repetitions of what a running mirror can overtake.
const attempts = 10

// Promotion describes a promoted target.
type Promotion struct {
	Source string    // as the mirror named it
	Time   time.Time // that the volume shows
	Undone bool      // a round was unfinished
	Before bool      // it had been promoted already
	Lost   int       // the files that have lost data
}

// Promote returns a target to its last complete snapshot and makes it writable. It needs no source,
// and stops a mirror that still runs. If it is interrupted, it must be repeated.
func Promote(ctx context.Context, target End, opts Options) (p Promotion, err error) {
	opts.setDefaults()
	s := &side{End: target}
	if target.Client.Export().RootSquash {
		return p, refuse("the credentials for %s squash root, so they cannot give files their owners", s.Name)
	}
	for range attempts {
		if err = s.beginPromotion(ctx); proto.KindOf(err) != proto.Busy {
			break
		}
	}
	if err != nil {
		return p, err
	}
	if p.Before = s.record.Role == pb.Mirror_PROMOTED; !p.Before {
		p.Undone, err = s.finishPromotion(ctx, &opts)
	}
	if isFull(err) {
		err = fmt.Errorf("%s has no room for its last round, and stays read-only; free some space, and promote again: %w", s.Name, err)
	}
	if err != nil && ctx.Err() == nil {
		_ = s.update(ctx, func(m *pb.Mirror) { m.Fault = err.Error() }) // for status and health
	}
	if err == nil {
		lost, err := s.volume().Lost(ctx, nil)
		if p.Lost = len(lost); err != nil {
			opts.Note(fmt.Sprintf("cannot tell whether it has lost data: %v", err))
		}
	}
	p.Source, p.Time = s.record.Peer, time.Unix(0, s.record.UnixNs)
	return p, err
}

func (s *side) beginPromotion(ctx context.Context) error {
	if err := s.load(ctx, true); err != nil {
		return err
	}
	if s.record = s.asTarget(); s.record == nil {
		if s.record = find(s.info.Mirrors, func(m *pb.Mirror) bool { return m.Role == pb.Mirror_PROMOTED }); s.record == nil {
			return refuse("%s is not the target of a mirror", s.Name)
		}
		return nil
	}
	if taken, err := s.completed(ctx); err != nil {
		return err
	} else if taken == nil && s.record.Base == 0 {
		return refuse("no round of the mirror to %s has completed; 'distrifs mirror forget' makes the partial copy writable", s.Name)
	}
	return s.update(ctx, func(m *pb.Mirror) { m.Role = pb.Mirror_PROMOTING })
}

func (s *side) finishPromotion(ctx context.Context, opts *Options) (undone bool, err error) {
	unlock, err := s.lock(ctx, opts.Waiting)
	if err != nil {
		return false, err
	}
	defer func() {
		if unlocked := unlock(ctx); err == nil && proto.KindOf(unlocked) != proto.SessionExpired {
			err = unlocked
		}
	}()
	if err := s.commit(ctx); err != nil {
		return false, err
	}
	if undone = s.record.Round != nil; undone {
		if err := s.rollBack(ctx, opts); err != nil {
			return undone, err
		}
	}
	now, err := s.clock(ctx)
	if err != nil {
		return undone, err
	}
	return undone, s.update(ctx, func(m *pb.Mirror) { m.Role, m.Fault, m.Round = pb.Mirror_PROMOTED, "", promotedAt(now) })
}

// Forget removes the record of a mirror at one end, and the snapshots that it held there for its work.
// peer names the other end, as the record does; it may be empty if there is only one record.
func Forget(ctx context.Context, at End, peer string) (*pb.Mirror, error) {
	s := &side{End: at}
	if err := s.load(ctx, true); err != nil {
		return nil, err
	}
	var peers []string
	for _, m := range s.info.Mirrors {
		if peers = append(peers, m.Peer); s.record == nil || m.Peer == peer && (s.record.Peer != peer || m.UnixNs < s.record.UnixNs) {
			s.record = m // of several with one name, the one that was abandoned first
		}
	}
	switch {
	case s.record == nil:
		return nil, refuse("%s has no mirror", s.Name)
	case peer == "" && len(peers) > 1, peer != "" && !slices.Contains(peers, peer):
		return nil, refuse("name one of the mirrors of %s: %.300q", s.Name, peers)
	case isReadOnly(s.record) && s.record.Base != 0:
		return nil, refuse("%s is the target of a mirror; promote it first", s.Name)
	}
	forgotten := s.record
	if err := s.update(ctx, forget); err != nil {
		return nil, err
	}
	return forgotten, s.tidy(ctx)
}

func forget(m *pb.Mirror) { m.Role, m.Base, m.Next = pb.Mirror_NONE, 0, 0 }
