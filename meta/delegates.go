package meta

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/mirror"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/trash"
	"github.com/distrifs/distrifs/meta/internal/treeremoval"
)

// This file connects the packages that handle RPCs themselves to the term.

func (t *term) buildVolumeServices(cfg *Config, clients *requests) {
	t.trash = trash.New(trash.Config{
		Store: t.store, FindVolume: t.findVolume, ManageVolume: t.manageVolume,
		FlushWriteBack: t.writeback.Flush, AdmitCosts: t.quotas.Admit, Spare: t.reaper.Spare,
		Subrequest: func(of *session.Call, subject string) trash.Subrequest { return clients.subrequest(of, subject) },
	})
	t.trees = treeremoval.New(treeremoval.Config{
		Store:      t.store,
		Subrequest: func(of *session.Call, subject string) treeremoval.Subrequest { return clients.subrequest(of, subject) },
	})
	t.mirrors = mirror.New(mirror.Config{
		Store: t.store, Sessions: t.sessions, FindVolume: t.findVolume, FlushWrites: t.leases.FlushWrites,
		Pin: t.snapshots.Pin, Now: cfg.Now, IsMissing: t.repairs.IsMissing,
		AnyMissing: func() bool { return t.adminService.admin.AnyMissing(t.tasks.Context()) },
		PathOf:     func(volume uint32) string { return t.volumes.Path(volume, nil) },
		LeaseTime: func() time.Duration {
			if cfg.LeaseTime == 0 {
				return t.timeouts.Current().Session
			}
			return t.timeouts.Current().Lease
		},
	})
}

// via makes a method of one of the term's services a handler for clientCall.
func via[S, Q, R any](service func(*term) S, handle func(S, context.Context, *session.Call, *Q) (*R, error),
) func(*term, context.Context, *request, *Q) (*R, error) {
	return func(t *term, ctx context.Context, r *request, req *Q) (*R, error) {
		return handle(service(t), ctx, &r.Call, req)
	}
}

func trashOf(t *term) *trash.Service       { return t.trash }
func treesOf(t *term) *treeremoval.Service { return t.trees }
func mirrorsOf(t *term) *mirror.Service    { return t.mirrors }
func quotasOf(t *term) *quota.Lender       { return t.quotas }

// subrequest is a part of a request's work, with a claim of its own. It is outside the caller's
// session, so that session's leases are recalled like any others.
type subrequest struct {
	*request
	requests *requests
}

// subrequest begins a subrequest, which must be ended.
func (s *requests) subrequest(of *session.Call, subject string) subrequest {
	r := &request{Call: *sessionless(of)}
	r.Subject, r.Peer = subject, of.Peer
	r.Claim = s.leases.NewClaim(&r.Call)
	return subrequest{r, s}
}

func (r subrequest) Header() state.Header { return r.requests.header(r.request) }
func (r subrequest) End()                 { r.end() }

func (r subrequest) Mutate(ctx context.Context, c state.Command, check coherence.Check) (state.Result, error) {
	return r.requests.mutate(ctx, r.request, c, check)
}
