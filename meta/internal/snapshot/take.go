package snapshot

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/fence"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
)

const (
	maxPause    = 2 * time.Second        // of the writers
	minRest     = 100 * time.Millisecond // between two pauses, so that refused writers catch up
	giveUpAfter = 90 * time.Second       // long enough for a client that ignores a recall to expire
	roundPoll   = 50 * time.Millisecond
	syncTimeout = 10 * time.Minute
)

var retryDelay = backoff.Policy{Min: 250 * time.Millisecond, Max: 10 * time.Second}

// job takes some snapshots at one instant.
type job struct {
	wanted  []state.CreateSnapshot
	holder  proto.SessionID        // of the lock of a target, if that has asked
	waiting atomic.Pointer[string] // what for

	done     chan struct{} // closed when the fields below are set
	taken    []*state.SnapshotInfo
	affected affected // of a single snapshot
	err      error
}

func newJob(wanted ...state.CreateSnapshot) *job {
	j := &job{wanted: wanted, done: make(chan struct{})}
	j.await("the master")
	return j
}

func (j *job) await(what string) { j.waiting.Store(&what) }

func (j *job) volumes() state.VolumeSet {
	volumes := state.VolumeSet{}
	for _, c := range j.wanted {
		volumes[c.Volume] = true
	}
	return volumes
}

// take repeats attempts that fail with Busy.
func (s *Service) take(term context.Context, j *job) {
	defer close(j.done)
	ctx, cancel := context.WithTimeout(term, giveUpAfter)
	defer cancel()
	for delays := retryDelay.Start(); ; {
		if j.taken, j.err = s.attempt(term, ctx, j); proto.KindOf(j.err) != proto.Busy {
			break
		}
		j.err = s.nameFile(term, j.err, j.volumes())
		event.SnapshotDelayed(s.cfg.Log, s.cfg.PathOf(j.wanted[0].Volume), j.wanted[0].Name, j.err)
		j.await("another attempt, because " + proto.ToFailure(j.err).Detail)
		if !s.awaitRounds(ctx, j) && delays.Wait(ctx) != nil || ctx.Err() != nil {
			break
		}
	}
	for _, info := range j.taken {
		if len(j.taken) == 1 || info.Short != nil {
			j.affected = s.findAffected(term, info)
			s.reportShort(info, j.affected)
		}
	}
	if (j.err != nil || j.affected.count > 0) && term.Err() != nil { // the next leader is asked again
		j.err = wire.Stopping("take a snapshot")
	}
}

func (s *Service) heldByRound(c state.CreateSnapshot) bool {
	return c.Rule != state.MirrorRule && s.midRound(c.Volume)
}

// awaitRounds waits while a mirror holds up a job. A backoff could miss every gap between rounds.
func (s *Service) awaitRounds(ctx context.Context, j *job) (waited bool) {
	for ; ctx.Err() == nil && slices.ContainsFunc(j.wanted, s.heldByRound); waited = true {
		select {
		case <-time.After(roundPoll):
		case <-ctx.Done():
		}
	}
	return waited
}

// attempt does not bound the sync by ctx, because a new attempt would only have to wait for it again.
func (s *Service) attempt(term, ctx context.Context, j *job) (taken []*state.SnapshotInfo, err error) {
	if err := s.deleteAbandoned(); err != nil {
		return nil, err
	}
	if taken, err := s.checkNames(j.wanted); taken != nil || err != nil {
		return taken, err
	}
	volumes := j.volumes()
	if err := s.prepare(ctx, volumes, j.await); err != nil {
		return nil, err
	}
	for volume := range volumes { // now that the clients have written back
		if err := s.cfg.CheckQuota(ctx, volume); err != nil {
			return nil, err
		}
	}
	s.setRunning(j, true)
	defer s.setRunning(j, false)
	var ids []proto.SnapshotID
	written, err := s.atInstant(ctx, volumes, func() (err error) {
		// The next holder may change the tree. It gets its lock at an instant too, so not in between.
		if j.holder != 0 && s.ofTarget(j.wanted[0].Volume, j.holder) == 0 {
			return proto.E(proto.ReadOnly, "", "", "the mirror has lost the lock of its target")
		}
		ids, err = s.create(j.wanted)
		return err
	})
	if err != nil {
		return nil, err
	}
	j.await("the chunkservers to sync")
	ctx, cancel := context.WithTimeout(term, syncTimeout)
	defer cancel()
	if err := s.cfg.Fence.Sync(ctx, written); err != nil {
		return nil, err
	}
	j.await("the clients to forget the list of snapshots")
	for i, id := range ids {
		info := s.byID(id)
		if err := s.publish(ctx, j.wanted[i].Volume, id); err != nil {
			return nil, err
		}
		taken = append(taken, info)
		event.Routine(s.cfg.Log, "snapshot taken", "volume", info.Volume, "name", info.Name, "id", id)
	}
	return taken, nil
}

// publish makes a snapshot appear in its volume's proto.SnapshotDir.
func (s *Service) publish(ctx context.Context, volume uint32, id proto.SnapshotID) error {
	release, err := s.cfg.Leases.RevokeSnapshotDir(ctx, volume)
	if err != nil {
		return err
	}
	defer release()
	_, err = s.cfg.Store.Propose(&state.ReadySnapshot{ID: id})
	return err
}

// checkNames finds what would fail before any writer is paused. It returns the result of a repeated
// request that has succeeded.
func (s *Service) checkNames(wanted []state.CreateSnapshot) (taken []*state.SnapshotInfo, err error) {
	if s.cfg.Store.Full() {
		return nil, proto.E(proto.NoSpace, "", "", "the master's disk is full")
	}
	s.cfg.Store.Read(func(st *state.State) {
		for _, c := range wanted {
			switch info, exists := st.SnapshotByName(c.Volume, c.Name); {
			case exists && info.UUID == c.UUID && info.Phase == state.SnapshotReady && len(wanted) == 1:
				taken = append(taken, info)
			case exists:
				err = explain(proto.Exists, c)
			case c.Rule != state.MirrorRule && st.MidRound(c.Volume):
				err = proto.E(proto.Busy, "", "", "a round of a mirror into it is unfinished")
			case len(st.SnapshotsOf(c.Volume)) >= state.MaxVolumeSnapshots || len(st.Snapshots()) >= state.MaxSnapshots:
				err = explain(proto.NoSpace, c)
			}
		}
	})
	if taken == nil && err == nil {
		err = s.cfg.Store.Admit(&state.CreateSnapshot{})
	}
	return taken, err
}

// explain describes a failure of CreateSnapshot.
func explain(kind proto.Kind, c state.CreateSnapshot) error {
	var why string
	switch kind {
	case proto.Exists:
		why = fmt.Sprintf("it already has a snapshot named %q", c.Name)
	case proto.NoSpace:
		why = fmt.Sprintf("a volume can have %d snapshots and a cluster %d, while the master's tables are under half full; delete some",
			state.MaxVolumeSnapshots, state.MaxSnapshots)
	case proto.NotFound:
		why = "the volume has been removed"
	case proto.Busy:
		why = "the length of a file is still being recovered, or a round of a mirror has begun"
	}
	return proto.E(kind, "", "", why)
}

// prepare is step 1.
func (s *Service) prepare(ctx context.Context, volumes state.VolumeSet, await func(what string)) error {
	await("the chunkservers to answer")
	if err := s.cfg.Fence.Prepare(ctx); err != nil {
		return err
	}
	await("the clients to write back")
	if err := s.cfg.Leases.FlushWrites(ctx, volumes); err != nil {
		return err
	}
	if err := s.cfg.ResolveLosses(ctx); err != nil {
		return err
	}
	return s.cfg.SecureUnfenced(ctx, volumes)
}

// atInstant is steps 2 and 3: it calls change while nobody can write in the volumes.
func (s *Service) atInstant(ctx context.Context, volumes state.VolumeSet, change func() error) (written fence.Written, err error) {
	select {
	case s.pausing <- struct{}{}:
	case <-ctx.Done():
		return written, proto.E(proto.Busy, "", "", "too many other snapshots are being taken")
	}
	defer func() { time.AfterFunc(minRest, func() { <-s.pausing }) }()
	ctx, cancel := context.WithTimeout(ctx, maxPause)
	defer cancel()
	resume, err := s.cfg.Leases.PauseWrites(ctx, volumes)
	if err != nil {
		return written, err
	}
	defer resume()
	matters := func(st *state.State, c state.Chunk) bool { return st.MayBeIn(c, volumes) }
	return s.cfg.Fence.Around(ctx, matters, func() error {
		if err := s.cfg.SecureUnfenced(ctx, volumes); err != nil {
			return err
		}
		return change()
	})
}

// create logs snapshots together, so that they share a sync.
func (s *Service) create(wanted []state.CreateSnapshot) ([]proto.SnapshotID, error) {
	ids, now := make([]proto.SnapshotID, len(wanted)), store.Time(s.cfg.Now())
	var group errgroup.Group
	for i, c := range wanted {
		group.Go(func() error {
			if s.heldByRound(c) {
				return explain(proto.Busy, c)
			}
			c.Now = now
			result, err := s.cfg.Store.Propose(&c)
			if ids[i] = result.Snapshot; result.Kind != proto.OK {
				return explain(result.Kind, c)
			}
			return err
		})
	}
	return ids, group.Wait()
}

func (s *Service) setRunning(j *job, running bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, c := range j.wanted {
		if s.running[c.UUID] = true; !running {
			delete(s.running, c.UUID)
		}
	}
}
