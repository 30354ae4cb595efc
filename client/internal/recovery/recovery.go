package recovery

import (
	"context"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/claim"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const parallelClaims = 16

// Config holds the owners of the work to recover. All fields but Claim are required.
type Config struct {
	Sessions *session.Manager
	Queue    *writeback.Queue
	Locks    *filelock.Table
	Files    *openfile.Table
	Claim    *claim.Claim
	Go       func(func()) // starts a goroutine that the client's Close waits for
}

// Run recovers each session that expires, until ctx ends or the client closes.
func Run(ctx context.Context, cfg Config) {
	cfg.Sessions.AwaitReplaced(ctx)
	cfg.Go(cfg.Files.PullSizes)
	for e := cfg.Sessions.NextExpiry(ctx); e != nil; e = cfg.Sessions.NextExpiry(ctx) {
		r := &recovery{Config: cfg, expiry: e, files: cfg.Files.Expire()}
		cfg.Locks.ForgetLost() // Files.Expire has fenced their handles
		if !r.run(ctx) {
			return
		}
	}
}

// recovery is the recovery from one expiry.
type recovery struct {
	Config
	expiry *session.Expiry
	files  *openfile.Recovery

	session  *session.Session // in which the claims are made
	attempts []uint64         // sessions that expired during the recovery
}

// run returns false if there will be no session to recover in.
func (r *recovery) run(ctx context.Context) bool {
	var v verdict
	for replayed := false; !replayed; {
		var err error
		r.session, err = r.Sessions.Latest(ctx)
		if proto.KindOf(err) == proto.Unauthenticated && syncx.Sleep(ctx, retry.MaxDelay) == nil {
			continue // credentials may still appear
		}
		if err == nil {
			err = r.Claim.Renew(ctx, r.session)
		}
		if proto.KindOf(err) == proto.SessionExpired {
			continue
		}
		if err != nil {
			return false
		}
		r.attempts = nil
		for _, later := range r.Sessions.Expiries()[1:] {
			r.attempts = append(r.attempts, uint64(later.Session))
		}
		if v = r.reclaim(ctx); ctx.Err() != nil {
			return false
		}
		replayed = r.Sessions.WhileCurrent(r.session, func() {
			for _, op := range v.replay {
				r.Queue.Append(op, writeback.ChangesOf(op, func(ino proto.InodeID) uint64 { return r.expiry.Changes[ino] }))
			}
		})
	}
	r.Queue.ReportLost(r.Files, v.lost, v.cause)
	r.files.Refuse(v.refused)
	r.Queue.AwaitReplay(ctx)
	r.Sessions.Recovered(1 + len(r.attempts))
	r.Queue.Reported(1 + len(r.attempts))
	r.Go(func() { r.finish(ctx) })
	r.Go(func() { r.reopen(ctx) })
	return true
}

// reclaim claims every inode with dirty data or an operation that the master has not applied.
func (r *recovery) reclaim(ctx context.Context) verdict {
	e := r.expiry
	if len(e.Ops) == 0 && len(r.files.Claims) == 0 {
		return verdict{}
	}
	reply, unknown := r.Sessions.Reclaim(ctx, r.session, &pb.ReclaimRequest{Expired: uint64(e.Session)})
	applied := max(reply.GetApplied(), e.Durable) - e.Durable
	ops := e.Ops[min(applied, uint64(len(e.Ops))):]
	claims := buildClaims(ops, e.Changes, r.files.Claims)
	errs := make([]error, len(claims))
	syncx.Each(claims, parallelClaims, func(k int, claim *pb.ReclaimRequest) {
		claim.Expired, claim.Attempts = uint64(e.Session), r.attempts
		if errs[k] = unknown; unknown == nil {
			_, errs[k] = r.Sessions.Reclaim(ctx, r.session, claim)
		}
	})
	refused := map[proto.InodeID]error{}
	for k, err := range errs {
		if ino := proto.InodeID(claims[k].Inode); err != nil {
			refused[ino] = wire.InodeName(ino).E(proto.SessionExpired, "write back", "the session expired before the change was committed: "+err.Error())
		}
	}
	return judge(ops, refused)
}

// finish commits the reclaimed data and gives up the reclaimed leases.
func (r *recovery) finish(ctx context.Context) {
	hasData := func(ino proto.InodeID) bool { return r.files.Claims[ino] != nil }
	r.Sessions.ReleaseReclaimed(r.session, slices.DeleteFunc(r.Sessions.Reclaimed(r.session), hasData)...)
	r.files.Finish(func(ino proto.InodeID) { r.Sessions.ReleaseReclaimed(r.session, ino) })
	for _, id := range append(r.attempts, uint64(r.expiry.Session)) {
		// If this fails, the master frees what the session left after its reclaim time.
		_, _ = r.Sessions.Reclaim(ctx, r.session, &pb.ReclaimRequest{Expired: id, Done: true})
	}
}

// reopen opens all files and directories in the new session, so that the master keeps them when they
// are removed. A directory that is gone fails when it is next used.
func (r *recovery) reopen(ctx context.Context) {
	open := func(ino proto.InodeID, flags uint32) error {
		_, err := r.Sessions.Open(ctx, fstypes.Cred{}, ino, flags)
		return err
	}
	r.Files.Reopen(func(ino proto.InodeID) (err error) {
		for _, flags := range []uint32{syscall.O_RDWR, syscall.O_WRONLY, syscall.O_RDONLY} { // as the export allows
			err = open(ino, flags)
			if kind := proto.KindOf(err); kind != proto.Access && kind != proto.ReadOnly {
				break
			}
		}
		return err
	})
	for _, ino := range r.Files.Dirs() {
		r.Files.OpenDir(ino) // so that the open is released even if the caller closes meanwhile
		_ = open(ino, syscall.O_RDONLY)
		r.Files.CloseDir(ino)
	}
	r.Go(r.Files.PullSizes)
}
