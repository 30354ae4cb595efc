package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// awaitLiveRights precedes a user's request for an inode of a snapshot, and for its entry if name is
// not nil. The verdict depends on live inodes, whose holders may have changed their permissions or
// moved them without writing that back yet.
func (s *requests) awaitLiveRights(ctx context.Context, r *request, ino proto.InodeID, name []byte) error {
	if !ino.InSnapshot() || r.Cred.UID == 0 {
		return nil
	}
	claim := s.leases.NewClaim(sessionless(&r.Call)) // the holder may be the caller's own session
	current := map[proto.InodeID]bool{}
	for known := -1; known < len(current); { // a rename that is written back adds directories
		known = len(current)
		var live []proto.InodeID
		s.store.Read(func(st *state.State) {
			if live = st.LiveDependencies(ino); name != nil {
				entry, _ := st.Lookup(ino, name, state.Cred{})
				live = append(live, st.LiveDependencies(entry.Inode)...)
			}
		})
		for _, ino := range live {
			if current[ino] {
				continue
			}
			err := claim.AdmitRead(ctx, func(*state.State) proto.Kind { claim.Cover(ino); return proto.OK })
			if claim.Release(); err != nil {
				return err
			}
			current[ino] = true
		}
	}
	return nil
}
