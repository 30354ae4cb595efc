package durability

import (
	"context"
	"math"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Sessions tells whether the writer of a file can still commit. It is called inside Store.Read.
type Sessions interface {
	IsLive(proto.SessionID) bool
	// IsWelcomed is IsLive, but false for a session that has not resumed in this term.
	IsWelcomed(proto.SessionID) bool
}

func (s *Service) rewrite(ino proto.InodeID) (w state.Rewrite, ok bool) {
	s.cfg.Store.Read(func(st *state.State) { w, ok = state.UnsyncedOf(st).Rewrite(ino) })
	return w, ok
}

// resolveRewrite is resolve for a file whose old content is kept. Any loss brings that back: the
// replicas cannot tell whether an overwrite within the new data has reached their disks.
func (s *Service) resolveRewrite(ctx context.Context, ino proto.InodeID, w state.Rewrite) error {
	if !s.judge(ino).anyLoss() {
		switch cut, known := s.cutInterrupted(ino, w); {
		case w.Writer == 0 || !known:
			return nil
		case !cut && s.cfg.Sessions.IsLive(w.Writer):
			return nil
		case !cut: // the writer may return with its data, and needs the file unchanged for that
			return s.MarkSynced([]state.SyncedFile{{Inode: ino}})
		}
	}
	release, err := s.revoke(ctx, ino)
	if err != nil {
		return err
	}
	defer release()
	// The writer has committed by now, or its session has ended.
	if now, _ := s.rewrite(ino); !s.judge(ino).anyLoss() && (now.Writer == 0 || s.cfg.Sessions.IsLive(now.Writer)) {
		return nil
	}
	result, err := s.cfg.Store.Propose(&state.RevertRewrite{Inode: ino, Change: w.Change, Now: store.Time(s.cfg.Now())})
	if result.Inode != 0 {
		event.Routine(s.cfg.Log, "reverted a rewrite that was never synced", "inode", uint64(ino))
		s.noteLoss(ino)
	}
	return err
}

// cutInterrupted reports whether a power cut may have taken data that a rewrite has not committed.
// That is unknown until one of the chunkservers that it was writing to is connected.
func (s *Service) cutInterrupted(ino proto.InodeID, w state.Rewrite) (cut, known bool) {
	var target state.Chunk
	var restarted bool
	s.cfg.Store.Read(func(st *state.State) {
		st.FileChunks(ino, 0, math.MaxInt, func(c state.Chunk) bool {
			target = c
			return c.Committed
		})
		if target.ID == 0 { // it has only been opened, and might have written to any
			for _, n := range st.Nodes() {
				target.Chain = append(target.Chain, n.ID)
			}
		}
	})
	members := slices.DeleteFunc(s.cfg.Nodes.Members(target), func(m registry.Member) bool { return m.Decommissioned })
	// After the members, because a start is logged before its chunkserver counts as connected.
	s.cfg.Store.Read(func(st *state.State) { restarted = state.UnsyncedOf(st).RestartedSince(w) })
	for _, m := range members {
		known, cut = known || m.Connected, cut || restarted && m.Connected && m.LostPower
	}
	return cut, known || len(members) == 0
}
