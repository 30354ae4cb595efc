package meta

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// confine returns the caller of a request, after limiting the request to the caller's export.
//
// A client that predates the write fence cannot send its number, so chunkservers refuse all its
// writes once there has been a snapshot. It is made read-only, so that it fails early and clearly,
// instead of truncating a file that it then cannot write.
func (t *term) confine(ctx context.Context, req any, rule access.Rule) (_ context.Context, who *access.Caller, err error) {
	who = access.From(ctx)
	old := t.fence.Limits() != nil && t.sessions.Predates(sessionOf(req), proto.FeatureLevel10)
	if old {
		ctx = access.With(ctx, who.ReadOnly())
		who = access.From(ctx)
	}
	if who.Restricted() {
		t.store.Read(func(st *state.State) { err = who.Confine(st, req, rule) })
	}
	if old && proto.KindOf(err) == proto.ReadOnly {
		err = proto.E(proto.ReadOnly, "change", "a file", fmt.Sprintf("this cluster uses snapshots, so only clients of feature level %d can write; upgrade this one", proto.FeatureLevel10))
	}
	return ctx, who, err
}
