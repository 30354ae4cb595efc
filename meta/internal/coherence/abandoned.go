package coherence

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// RecoverAnnounced commits the chunks that dead clients have announced, until ctx ends. It does not
// wait for a request to do that, because repair protects only committed chunks.
func (l *Leases) RecoverAnnounced(ctx context.Context) {
	syncx.Every(ctx, time.Second, nil, func() {
		var files []proto.InodeID
		l.cfg.Store.Read(func(st *state.State) { files = state.TransientsOf(st).Announced() })
		for _, ino := range files {
			if l.cfg.Sessions.GraceOver() && !l.heldExclusively(ino) {
				c := l.NewClaim(&session.Call{})
				_ = c.AdmitRead(ctx, c.Exists(ino)) // the next round tries again
				c.Release()
			}
		}
	})
}
