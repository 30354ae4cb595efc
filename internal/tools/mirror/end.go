package mirror

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxText is what a record has room for, in bytes.
const maxText = 1000

// End is a directory in a cluster. The client of a target must use leases, so that its lock ends soon
// after it dies.
type End struct {
	Client *client.Client
	Path   string
	Name   string // for messages and for the other end's record
}

// Refusal is an error that no later attempt would cure.
type Refusal struct{ error }

func refuse(format string, args ...any) error { return Refusal{fmt.Errorf(format, args...)} }

// IsRefusal reports whether an error is a Refusal.
func IsRefusal(err error) bool { return errors.As(err, &Refusal{}) }

// running is the Refusal of a target whose mirror runs.
type running struct{ error }

func (r running) Unwrap() error { return r.error }

// side is an End with what has been read of it.
type side struct {
	End
	root   proto.InodeID
	info   *pb.GetMirrorsReply
	record *pb.Mirror // of this mirror; nil: there is none
}

func (s *side) calls() hooks.MirrorEnd { return hooks.Mirror(s.Client, s.Path) }

func (s *side) volume() treesync.Volume {
	return treesync.Volume{Client: s.Client, Path: s.Path, Root: s.root}
}

func (s *side) load(ctx context.Context, manage bool) error {
	attr, err := s.Client.Stat(ctx, s.Path)
	if err == nil {
		s.root = attr.Inode
		s.info, err = s.calls().Records(ctx, manage)
	}
	if kind := proto.KindOf(err); kind == proto.NotFound || kind == proto.NotDir {
		err = kind
	} else if e, ok := errors.AsType[*proto.Error](err); ok && e.Op == "mirror" && e.Detail != "" { // without the path again
		err = fmt.Errorf("%w: %s", kind, e.Detail)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", s.Name, err)
	}
	return nil
}

// recordOf returns the record of the mirror with a peer, or nil.
func (s *side) recordOf(peer *side) *pb.Mirror {
	return find(s.info.GetMirrors(), func(m *pb.Mirror) bool {
		return peer.info.GetIsRoot() && m.PeerCluster == peer.Client.Cluster().String() && m.PeerVolume == peer.info.Volume
	})
}

// asTarget returns the record that makes the volume read-only, or nil.
func (s *side) asTarget() *pb.Mirror { return find(s.info.GetMirrors(), isReadOnly) }

func isReadOnly(m *pb.Mirror) bool {
	return m.GetRole() == pb.Mirror_TARGET || m.GetRole() == pb.Mirror_PROMOTING
}

func find[T any](list []*T, match func(*T) bool) *T {
	if i := slices.IndexFunc(list, match); i >= 0 {
		return list[i]
	}
	return nil
}

// newRecord returns the record of a mirror with a peer, which is not stored yet.
func (s *side) newRecord(peer *side, now time.Time) *pb.Mirror {
	return &pb.Mirror{Volume: s.info.Volume, PeerCluster: peer.Client.Cluster().String(), PeerVolume: peer.info.Volume, UnixNs: now.UnixNano()}
}

// update stores a change of the record.
func (s *side) update(ctx context.Context, change func(*pb.Mirror)) error {
	next := protobuf.CloneOf(s.record)
	if change(next); protobuf.Equal(next, s.record) {
		return nil
	}
	return s.store(ctx, next)
}

// store makes next the record, also if it is the same.
func (s *side) store(ctx context.Context, next *pb.Mirror) error {
	next.Version, next.Peer, next.Fault = next.Version+1, printable.Clip(next.Peer, maxText), printable.Clip(next.Fault, maxText)
	if err := s.calls().Record(ctx, next, next.Role != s.record.Role); err != nil {
		return fmt.Errorf("%s: %w", s.Name, err)
	}
	s.record = next
	return nil
}

// lock waits until the lock of a dead client has ended. One that keeps renewing its lease is alive.
func (s *side) lock(ctx context.Context, waiting func(string)) (unlock func(context.Context) error, err error) {
	giveUp := time.Now().Add(2*time.Duration(s.info.LeaseMs)*time.Millisecond + time.Minute)
	renewals := map[int64]bool{0: true}
	for delays := (backoff.Policy{Min: 50 * time.Millisecond, Max: 500 * time.Millisecond}).Start(); ; {
		if unlock, err = s.calls().Lock(ctx); proto.KindOf(err) != proto.Busy || time.Now().After(giveUp) {
			return unlock, err
		}
		if err := s.load(ctx, true); err != nil {
			return nil, err
		}
		// The first renewal seen is old, and the second may have been on its way when the holder died.
		if m := s.asTarget(); m.GetRole() == pb.Mirror_TARGET {
			if renewals[m.HolderRenewedNs] = true; len(renewals) > 3 {
				return nil, running{refuse("another mirror to %s is running: %q", s.Name, m.Holder)}
			}
		}
		if waiting("the lock of another client to end"); delays.Wait(ctx) != nil {
			return nil, context.Cause(ctx)
		}
	}
}

func (s *side) snapshots(ctx context.Context) ([]*pb.SnapshotEntry, error) {
	list, err := s.Client.Snapshots(ctx, s.Path, false)
	return list.GetSnapshots(), err
}

func (s *side) takeSnapshot(ctx context.Context, name string, waiting func(string)) (*pb.SnapshotEntry, error) {
	reply, err := s.createSnapshot(ctx, name, waiting)
	return reply.GetSnapshot(), err
}

func (s *side) createSnapshot(ctx context.Context, name string, waiting func(string)) (*pb.CreateSnapshotReply, error) {
	reply, err := s.Client.CreateSnapshot(ctx, s.Path, name, waiting)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", s.Name, err)
	}
	return reply, nil
}

func byID(list []*pb.SnapshotEntry, id uint32) *pb.SnapshotEntry {
	return find(list, func(s *pb.SnapshotEntry) bool { return s.Id == id })
}

func byUUID(list []*pb.SnapshotEntry, id string) *pb.SnapshotEntry {
	return find(list, func(s *pb.SnapshotEntry) bool { return s.Uuid == id })
}

func byName(list []*pb.SnapshotEntry, name string) *pb.SnapshotEntry {
	return find(list, func(s *pb.SnapshotEntry) bool { return s.Name == name })
}

// The names of snapshots begin with these.
const (
	roundPrefix    = "mirror-"      // at the target, and then the time
	workPrefix     = "mirror-work-" // at the target, around a rollback or a comparison
	failbackPrefix = "before-failback-"
	keptPrefix     = "before-rollback-"
)

const nameTime = "2006-01-02-150405"

// sourcePrefix tells the snapshots for one target from those for others.
func sourcePrefix(m *pb.Mirror) string {
	sum := sha256.Sum256(fmt.Append(nil, m.PeerCluster, "/", m.PeerVolume))
	return fmt.Sprintf("%s%x-", proto.MirrorSourcePrefix, sum[:4])
}

// isRound reports whether a snapshot of a target is the result of a round.
func isRound(s *pb.SnapshotEntry) bool {
	return s.Schedule == proto.MirrorSchedule && strings.HasPrefix(s.Name, roundPrefix) && !strings.HasPrefix(s.Name, workPrefix)
}

func roundsIn(list []*pb.SnapshotEntry) (names []string) {
	for _, s := range list {
		if isRound(s) {
			names = append(names, s.Name)
		}
	}
	return names
}

// newName returns a name for a snapshot that is not in a list.
func newName(list []*pb.SnapshotEntry, prefix string, now time.Time) string {
	base := prefix + now.UTC().Format(nameTime)
	last := 0 // a later name sorts after the earlier ones, also if some have been deleted
	for _, s := range list {
		if rest, ok := strings.CutPrefix(s.Name, base); ok {
			n := 1
			_, _ = fmt.Sscanf(rest, "-%d", &n)
			last = max(last, n)
		}
	}
	if last == 0 {
		return base
	}
	return fmt.Sprintf("%s-%d", base, last+1)
}

// tidy deletes the snapshots that this mirror took for its work and does not hold. At a target it also
// deletes the expired rounds. One that cannot be deleted now is left for the next time.
func (s *side) tidy(ctx context.Context) error {
	list, err := s.snapshots(ctx)
	if err != nil {
		return err
	}
	m, old := s.record, expired(roundsIn(list), s.record.Keep)
	for _, entry := range slices.Backward(list) {
		unneeded := strings.HasPrefix(entry.Name, sourcePrefix(m)) || entry.Schedule == proto.MirrorSchedule && strings.HasPrefix(entry.Name, workPrefix)
		if isRound(entry) && m.Role == pb.Mirror_TARGET {
			unneeded = old[entry.Name]
		}
		if !unneeded || entry.Id == m.Base || entry.Id == m.Next {
			continue
		}
		if err := s.discard(ctx, entry); err != nil {
			return err
		}
	}
	return nil
}

func (s *side) discard(ctx context.Context, entry *pb.SnapshotEntry) error {
	if err := s.Client.DeleteSnapshot(ctx, s.Path, entry.Name); err != nil && proto.KindOf(err) != proto.Busy && proto.KindOf(err) != proto.NotFound {
		return fmt.Errorf("%s: %w", s.Name, err)
	}
	return nil
}

// pruneSource deletes the rounds that the source got while it was the target, when they would have expired
// among those of the target. Their names order them, because the masters' clocks may differ.
func (l *link) pruneSource(ctx context.Context) error {
	source := &l.source
	if source.record.Keep == 0 || source.asTarget() != nil { // its rounds are those of another mirror
		return nil
	}
	theirs, err := source.snapshots(ctx)
	if err != nil || !slices.ContainsFunc(theirs, isRound) {
		return err
	}
	ours, err := l.target.snapshots(ctx)
	keep, newer := l.target.record.Keep, roundsIn(ours)
	if err != nil || len(newer) < int(keep) {
		return err
	}
	old := expired(slices.SortedFunc(slices.Values(append(roundsIn(theirs), newer...)), compareRounds), keep)
	for _, entry := range theirs {
		if err == nil && isRound(entry) && old[entry.Name] && compareRounds(entry.Name, newer[len(newer)-int(keep)]) < 0 {
			err = source.discard(ctx, entry)
		}
	}
	return err
}

// compareRounds orders the names of two rounds by time.
func compareRounds(a, b string) int {
	n := min(len(roundPrefix)+len(nameTime), len(a), len(b))
	return cmp.Or(cmp.Compare(a[:n], b[:n]), cmp.Compare(len(a), len(b)), cmp.Compare(a, b))
}
