package snapshot

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// Lock makes a volume read-only for all sessions but one. It is logged at an instant, as a snapshot
// is, so the others have no write lease or usable location afterwards. Unavailable asks for another
// attempt, and Busy means that another session has the lock.
func (s *Service) Lock(ctx context.Context, volume uint32, holder proto.SessionID) (err error) {
	var held, conflict bool
	s.cfg.Store.Read(func(st *state.State) {
		held, conflict = st.HoldsVolumeLock(volume, holder), st.LockConflict(volume, holder)
	})
	if conflict {
		return proto.E(proto.Busy, "", "", "another client is restoring, cloning or mirroring to it, or a volume around or inside it; the lock of a killed one ends with its lease, by default within 30 s")
	}
	if volumes := (state.VolumeSet{volume: true}); !held {
		if err = s.prepare(ctx, volumes, func(string) {}); err == nil {
			_, err = s.atInstant(ctx, volumes, func() error { return s.logLock(volume, holder) })
		}
		err = s.nameFile(ctx, err, volumes)
	}
	if err == nil {
		err = s.cfg.Leases.AwaitMutations(ctx)
	}
	if proto.KindOf(err) == proto.Busy {
		return proto.E(proto.Unavailable, "", "", proto.ToFailure(err).Detail)
	}
	return err
}

func (s *Service) logLock(volume uint32, holder proto.SessionID) error {
	result, err := s.cfg.Store.Propose(&state.SetVolumeLock{Volume: volume, Session: holder, Locked: true})
	if result.Kind == proto.NoSpace {
		return proto.E(proto.NoSpace, "", "", fmt.Sprintf("%d volumes are locked already", state.MaxVolumeLocks))
	}
	if err == nil {
		event.Routine(s.cfg.Log, "volume locked", "volume", volume, "session", holder)
	}
	return err
}

// Unlock releases a session's lock, if it has it.
func (s *Service) Unlock(volume uint32, holder proto.SessionID) (held bool, err error) {
	if s.cfg.Store.Read(func(st *state.State) { held = st.HoldsVolumeLock(volume, holder) }); held {
		_, err = s.cfg.Store.Propose(&state.SetVolumeLock{Volume: volume, Session: holder})
	}
	return held, err
}

// CheckUnlocked refuses a session that is locked out of a volume's snapshots. Schedules have the
// session 0. A mirror locks its target for good, so that does not count.
func (s *Service) CheckUnlocked(volume uint32, session proto.SessionID) (err error) {
	s.cfg.Store.Read(func(st *state.State) {
		if st.VolumeLockedAgainst(volume, session) && st.TargetAround(volume) == nil {
			err = proto.E(proto.Busy, "", "", "another client is restoring or cloning the volume")
		}
	})
	return err
}
