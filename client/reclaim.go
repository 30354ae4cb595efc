package client

import (
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Recovery after a session expired. The client keeps the dirty data and the pending metadata
// operations that it had accepted. Before any other call may use the next session, it reclaims
// each inode involved. The master grants that, with an exclusive lease, only if no other client
// has changed the inode. Work on granted inodes continues; the rest is discarded and reported.
// Until then nothing can reach a chunk that others write to, because the master has raised the
// versions that the expired session knew.

const (
	reclaimParallel = 16
	reclaimChunks   = 1 << 14 // in one request; a commit finds out about the rest
)

// verdict is the master's answer to the claims of one recovery.
type verdict struct {
	replay, lost []*pb.ChangeBehind
	refused      map[proto.InodeID]error // inodes whose dirty data is discarded
	cause        error                   // why the first operation was lost
}

// recoverLoop recovers each session that expires.
func (c *Client) recoverLoop() {
	for e := c.sessions.NextExpiry(c.background); e != nil; e = c.sessions.NextExpiry(c.background) {
		c.recoverSession(e)
	}
}

// recoverSession replays or discards what an expired session left.
func (c *Client) recoverSession(e *session.Expiry) {
	files := c.files.Expire()
	c.locks.ForgetLost()
	var s *session.Session
	var v verdict
	var attempts []uint64
	for adopted := false; !adopted; {
		var err error
		if s, err = c.sessions.Latest(c.background); err != nil {
			return
		}
		attempts = nil
		for _, later := range c.sessions.Expiries()[1:] {
			attempts = append(attempts, uint64(later.Session))
		}
		if v = c.reclaimAll(s, e, attempts, files.Claims); c.background.Err() != nil {
			return
		}
		adopted = c.sessions.WhileCurrent(s, func() {
			for _, op := range v.replay {
				c.queue.Append(op)
			}
		})
	}
	c.queue.ReportLost(c.files, v.lost, v.cause)
	files.Refuse(v.refused)
	c.queue.AwaitReplay(c.background)
	c.sessions.Recovered(1 + len(attempts))
	c.queue.Reported(1 + len(attempts))
	c.workers.Go(func() { c.finishRecovery(s, append(attempts, uint64(e.Session)), files) })
	c.workers.Go(c.reopen)
}

// finishRecovery commits the reclaimed data and releases the leases that came with it.
func (c *Client) finishRecovery(s *session.Session, expired []uint64, files *openfile.Recovery) {
	c.sessions.ReleaseReclaimed(s, slices.DeleteFunc(c.sessions.Reclaimed(s), func(ino proto.InodeID) bool { return files.Claims[ino] != nil })...)
	files.Finish(func(ino proto.InodeID) { c.sessions.ReleaseReclaimed(s, ino) })
	for _, id := range expired {
		// If this fails, the master frees the leftovers after its reclaim time.
		_, _ = c.sessions.Reclaim(c.background, s, &pb.ReclaimRequest{Expired: id, Done: true})
	}
}

// reclaimAll claims every inode with dirty data or an operation that the master has not applied.
func (c *Client) reclaimAll(s *session.Session, e *session.Expiry, attempts []uint64, dirty map[proto.InodeID]*pb.ReclaimRequest) verdict {
	if len(e.Ops) == 0 && len(dirty) == 0 {
		return verdict{}
	}
	reply, unknown := c.sessions.Reclaim(c.background, s, &pb.ReclaimRequest{Expired: uint64(e.Session)})
	applied := max(reply.GetApplied(), e.Durable) - e.Durable
	ops := e.Ops[min(applied, uint64(len(e.Ops))):]
	claims := claimsOf(e, ops, dirty)
	errs := make([]error, len(claims))
	var group errgroup.Group
	group.SetLimit(reclaimParallel)
	for k, claim := range claims {
		claim.Expired, claim.Attempts = uint64(e.Session), attempts
		group.Go(func() error {
			if errs[k] = unknown; unknown == nil {
				_, errs[k] = c.sessions.Reclaim(c.background, s, claim)
			}
			return nil
		})
	}
	_ = group.Wait() // the outcomes are in errs
	refused := map[proto.InodeID]error{}
	for k, err := range errs {
		if ino := proto.InodeID(claims[k].Inode); err != nil {
			refused[ino] = proto.E(proto.SessionExpired, "write back", wire.InodeName(ino), "the session expired before the change was committed: "+err.Error())
		}
	}
	return judgeOperations(ops, refused)
}

// touchedBy lists the distinct inodes that an operation changes.
func touchedBy(op *pb.ChangeBehind) (list []proto.InodeID) {
	for _, id := range []uint64{op.Inode, op.Parent, op.NewParent, op.Replaced} {
		if ino := proto.InodeID(id); ino != 0 && !slices.Contains(list, ino) {
			list = append(list, ino)
		}
	}
	return list
}

// claimsOf describes each inode as it must be at the master before ops and dirty data are applied.
func claimsOf(e *session.Expiry, ops []*pb.ChangeBehind, dirty map[proto.InodeID]*pb.ReclaimRequest) []*pb.ReclaimRequest {
	claims := map[proto.InodeID]*pb.ReclaimRequest{}
	exact := map[proto.InodeID]bool{} // the operations do more than add entries to it
	for _, op := range ops {
		for _, ino := range touchedBy(op) {
			claim := claims[ino]
			if claim == nil {
				claim = &pb.ReclaimRequest{Inode: uint64(ino), Change: e.Changes[ino]}
				claims[ino] = claim
			}
			claim.Chunks = append(claim.Chunks, op.Chunks...)
			makes := op.Kind == pb.ChangeBehind_MAKE
			if claim.Change > 0 && !(makes && claim.Inode == op.Inode) { // a reserved inode keeps its 1
				claim.Change--
			}
			if claim.Inode == op.Parent && (makes || op.Kind == pb.ChangeBehind_LINK) && !exact[ino] {
				claim.Names = append(claim.Names, op.Name)
			} else {
				claim.Names, exact[ino] = nil, true
			}
		}
	}
	for ino, data := range dirty {
		claim := claims[ino]
		if claim == nil {
			claim = &pb.ReclaimRequest{Inode: uint64(ino), Change: max(e.Changes[ino], data.Change), CommitMtime: data.CommitMtime}
			claims[ino] = claim
		}
		claim.Chunks, claim.Locked, claim.Open = append(claim.Chunks, data.Chunks...), data.Locked, true
	}
	for _, claim := range claims {
		slices.Sort(claim.Chunks)
		claim.Chunks = slices.Compact(claim.Chunks)
		claim.Chunks = claim.Chunks[:min(len(claim.Chunks), reclaimChunks)]
	}
	return slices.Collect(maps.Values(claims))
}

// judgeOperations keeps a prefix of the operations (G2), and after it the commits of files that
// are intact. A file whose creation or commit is lost is added to refused.
func judgeOperations(ops []*pb.ChangeBehind, refused map[proto.InodeID]error) verdict {
	v := verdict{refused: refused}
	for _, op := range ops {
		var err error
		if op.Kind != pb.ChangeBehind_COMMIT {
			err = v.cause
		}
		for _, ino := range touchedBy(op) {
			if refused[ino] != nil {
				err = refused[ino]
			}
		}
		if err == nil {
			v.replay = append(v.replay, op)
			continue
		}
		if v.lost = append(v.lost, op); v.cause == nil {
			v.cause = err
		}
		if op.Kind == pb.ChangeBehind_MAKE {
			refused[proto.InodeID(op.Inode)] = err
		}
	}
	return v
}
