package coherence

import (
	"context"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/leases"
	"github.com/distrifs/distrifs/proto"
)

// Without exclusive leases and range leases in a volume, the log has everything that clients with
// leases have done there, and they can change no data. Their other mutations are ordered by the log.
// Shared leases, and with them the page caches, are left alone.

// writePause keeps write leases from being granted in some volumes.
type writePause struct {
	volumes state.VolumeSet
	over    chan struct{}
}

// inVolumes leaves out reserved inodes, which get a name only under their directory's exclusive lease.
func inVolumes(st *state.State, ino proto.InodeID, volumes state.VolumeSet) bool {
	return st.InVolumes(ino, volumes) && !st.Reserved(ino)
}

// paused needs Leases.mu, and runs inside store.Read.
func (c *Claim) paused(ino proto.InodeID) bool {
	p := c.leases.pause
	return p != nil && inVolumes(c.st, ino, p.volumes)
}

// awaitsResume reports whether a request for a write lease must wait. It then leaves the queues, so
// that readers do not wait behind it.
func (c *Claim) awaitsResume(t *leases.Table, ino proto.InodeID) bool {
	if !c.paused(ino) {
		return false
	}
	t.Release(&c.queued)
	c.absent = c.leases.pause.over
	return true
}

// FlushWrites has the clients write back what they have changed in some volumes so far, and stops
// nobody. Dead holders of leases expire meanwhile, so a PauseWrites that follows is short.
func (l *Leases) FlushWrites(ctx context.Context, volumes state.VolumeSet) error {
	if !l.disabled() {
		l.cfg.Sessions.AwaitAll()
		select {
		case <-l.graceOver:
		case <-ctx.Done():
			return proto.E(proto.Busy, "", "", "some clients have not reconnected since the master started")
		}
	}
	_, err := l.downgrade(ctx, volumes)
	return err
}

// PauseWrites waits until no session has a write lease in some volumes and all lengths there are
// known or out of reach, and grants none until resume is called. It must follow FlushWrites. Pauses
// must not overlap.
func (l *Leases) PauseWrites(ctx context.Context, volumes state.VolumeSet) (resume func(), err error) {
	p := &writePause{volumes, make(chan struct{})}
	l.update(func(*leases.Table) { l.pause = p })
	resume = func() {
		l.update(func(*leases.Table) { l.pause = nil })
		close(p.over)
	}
	for found := true; found; { // write-back brings reserved inodes in, with their leases
		if found, err = l.downgrade(ctx, volumes); err != nil {
			resume()
			return nil, err
		}
	}
	return resume, nil
}

// downgrade recalls the present write leases in some volumes, recovers the lengths of files under
// construction, and reports whether there were any of either.
func (l *Leases) downgrade(ctx context.Context, volumes state.VolumeSet) (found bool, err error) {
	inodes := l.writeLeases(volumes)
	for batch := range slices.Chunk(inodes, batchSize) {
		l.update(func(t *leases.Table) {
			for _, ino := range batch {
				t.AskOthers(0, ino, leases.Shared)
			}
		})
	}
	l.cfg.Store.Read(func(st *state.State) {
		for volume := range volumes {
			inodes = append(inodes, st.GrowingIn(volume)...)
		}
	})
	abandoned := func(ino proto.InodeID) bool { return !l.heldExclusively(ino) && l.cfg.Lengths.OutOfReach(ino) }
	inodes = slices.DeleteFunc(inodes, abandoned)
	for _, ino := range inodes {
		c := l.NewClaim(&session.Call{})
		c.NeedLength = true
		err := c.AdmitRead(ctx, c.Exists(ino))
		c.Release()
		switch kind := proto.KindOf(err); {
		case ctx.Err() != nil:
			return true, wire.BusyWith(ino, "a client has not written back %s")
		case kind != proto.OK && kind != proto.Stale && !abandoned(ino):
			return true, wire.BusyWith(ino, "the length of %s is unknown: "+strings.ReplaceAll(err.Error(), "%", "%%"))
		}
	}
	return len(inodes) > 0, nil
}

func (l *Leases) writeLeases(volumes state.VolumeSet) (inodes []proto.InodeID) {
	var holders []proto.SessionID
	l.update(func(t *leases.Table) { holders = t.Sessions() })
	for _, id := range holders {
		var held []proto.InodeID
		l.update(func(t *leases.Table) { held = t.Exclusive(id) })
		for batch := range slices.Chunk(held, batchSize) {
			l.cfg.Store.Read(func(st *state.State) {
				inodes = append(inodes, slices.DeleteFunc(batch, func(ino proto.InodeID) bool { return !inVolumes(st, ino, volumes) })...)
			})
		}
	}
	return inodes
}
