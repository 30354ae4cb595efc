package client

import (
	"context"
	"maps"
	"slices"

	"golang.org/x/sync/errgroup"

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

// expiry is what an expired session left pending.
type expiry struct {
	session proto.SessionID
	ops     []*pb.ChangeBehind       // not known to be durable
	durable uint64                   // the sequence before that of ops[0]
	changes map[proto.InodeID]uint64 // change counters after all ops, under exclusive leases
}

// verdict is the master's answer to the claims of one recovery.
type verdict struct {
	replay, lost []*pb.ChangeBehind
	refused      map[proto.InodeID]error // inodes whose dirty data is discarded
	cause        error                   // why the first operation was lost
}

// noteExpiry queues the recovery of the session that just ended. sessions.mu and leases.mu are
// held.
func (c *Client) noteExpiry() {
	e := &expiry{session: c.leases.session, changes: map[proto.InodeID]uint64{}}
	e.ops, e.durable = c.behind.lose(true)
	for ino, h := range c.leases.held {
		if h.writes() && h.hasAttr {
			e.changes[ino] = h.attr.Change
		}
	}
	if c.sessions.expiries = append(c.sessions.expiries, e); len(c.sessions.expiries) == 1 {
		c.workers.Go(func() {
			c.sessions.mu.Lock() // until the session's locks are marked as lost
			next := c.sessions.expiries[0]
			c.sessions.mu.Unlock()
			for next != nil {
				next = c.recoverSession(next)
			}
		})
	}
}

// recoverSession settles what an expired session left, and returns the next expiry, if any.
func (c *Client) recoverSession(e *expiry) *expiry {
	inodes := c.hold(func(*inode) bool { return true })
	dirty := map[proto.InodeID]*pb.ReclaimRequest{}
	for _, i := range inodes {
		if claim := i.expire(); claim != nil {
			dirty[i.id] = claim
		}
	}
	c.locks.forgetLost()
	var s *session
	var v verdict
	var attempts []uint64
	for adopted := false; !adopted; {
		var err error
		if s, err = c.sessions.latest(c.background); err != nil {
			return nil
		}
		attempts = c.sessions.expiredSince(e)
		if v = c.reclaimAll(s, e, attempts, dirty); c.background.Err() != nil {
			return nil
		}
		adopted = c.sessions.whileCurrent(s, func() {
			for _, op := range v.replay {
				c.behind.add(op)
			}
		})
	}
	c.reportLost(v.lost, v.cause)
	for _, i := range inodes {
		if dirty[i.id] != nil {
			i.applyVerdict(v.refused[i.id])
		}
	}
	c.behind.awaitReplay()
	next := c.sessions.recovered(1 + len(attempts))
	for range 1 + len(attempts) {
		c.behind.told()
	}
	c.workers.Go(func() { c.finishRecovery(s, append(attempts, uint64(e.session)), inodes, dirty) })
	c.workers.Go(c.reopen)
	return next
}

// finishRecovery commits the reclaimed data, and gives the inodes back.
func (c *Client) finishRecovery(s *session, expired []uint64, inodes []*inode, dirty map[proto.InodeID]*pb.ReclaimRequest) {
	c.sessions.releaseReclaimed(s, slices.DeleteFunc(c.sessions.reclaimedBy(s), func(ino proto.InodeID) bool { return dirty[ino] != nil })...)
	var group errgroup.Group // unlimited: a file with a dead chain must not hold up the others
	for _, i := range inodes {
		if dirty[i.id] == nil {
			c.giveBack(i)
			continue
		}
		group.Go(func() error {
			defer c.giveBack(i)
			c.writeBack(i.id)
			c.behind.settleAlways()
			c.forgetPlaces(i.id)
			c.sessions.releaseReclaimed(s, i.id)
			i.mu.Lock()
			defer i.mu.Unlock()
			i.reclaiming--
			i.changed.broadcast()
			return nil
		})
	}
	_ = group.Wait() // failures stick to the files
	for _, id := range expired {
		// If this fails, the master frees the leftovers after its reclaim time.
		_, _ = c.sendReclaim(s, &pb.ReclaimRequest{Expired: id, Done: true})
	}
}

// reclaimAll claims every inode with dirty data or an operation that the master has not applied.
func (c *Client) reclaimAll(s *session, e *expiry, attempts []uint64, dirty map[proto.InodeID]*pb.ReclaimRequest) verdict {
	if len(e.ops) == 0 && len(dirty) == 0 {
		return verdict{}
	}
	reply, unknown := c.sendReclaim(s, &pb.ReclaimRequest{Expired: uint64(e.session)})
	applied := max(reply.GetApplied(), e.durable) - e.durable
	ops := e.ops[min(applied, uint64(len(e.ops))):]
	claims := e.claims(ops, dirty)
	errs := make([]error, len(claims))
	var group errgroup.Group
	group.SetLimit(reclaimParallel)
	for k, claim := range claims {
		claim.Expired, claim.Attempts = uint64(e.session), attempts
		group.Go(func() error {
			if errs[k] = unknown; unknown == nil {
				_, errs[k] = c.sendReclaim(s, claim)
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

// claims describes each inode as it must be at the master before ops and dirty data are applied.
func (e *expiry) claims(ops []*pb.ChangeBehind, dirty map[proto.InodeID]*pb.ReclaimRequest) []*pb.ReclaimRequest {
	claims := map[proto.InodeID]*pb.ReclaimRequest{}
	exact := map[proto.InodeID]bool{} // the operations do more than add entries to it
	for _, op := range ops {
		for _, ino := range touchedBy(op) {
			claim := claims[ino]
			if claim == nil {
				claim = &pb.ReclaimRequest{Inode: uint64(ino), Change: e.changes[ino]}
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
			claim = &pb.ReclaimRequest{Inode: uint64(ino), Change: max(e.changes[ino], data.Change), CommitMtime: data.CommitMtime}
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

// sendReclaim repeats a request until it is answered or the session is gone. It has no time limit:
// nobody could be told that the data was given up, and waiting callers have their own.
func (c *Client) sendReclaim(s *session, req *pb.ReclaimRequest) (*pb.ReclaimReply, error) {
	req.Caller = c.caller(s, Cred{})
	ino := proto.InodeID(req.Inode)
	for delay := retryMin; ; delay = min(2*delay, retryMax) {
		ticket := c.sessions.beginReclaim(s, ino)
		attempt, cancel := context.WithTimeout(c.background, attemptTimeout)
		reply, err := pb.NewRecoveryClient(c.conn).Reclaim(attempt, req)
		cancel()
		switch err = proto.FromStatus(err); {
		case err == nil && c.sessions.endReclaim(s, ino, req.Open, ticket):
			return reply, nil
		case err != nil && !wire.Transient(err):
			c.sessions.releaseReclaimed(s, ino)
			return nil, err
		case s.expired() || wait(c.background, delay) != nil:
			return nil, proto.E(proto.SessionExpired, "reclaim", wire.InodeName(ino), "the new session ended too")
		}
	}
}

// expire drops what an inode knew under the expired session, and describes its dirty data, if any.
func (i *inode) expire() *pb.ReclaimRequest {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.loseLocks(i.c.locks.lostOn(i.id))
	i.c.locations.dropFrom(i.id, 0)
	if !i.unfinished(false) || i.foundByMaster() {
		i.discardWrites()
		return nil
	}
	i.reclaiming++
	i.growth.chunk = 0
	claim := &pb.ReclaimRequest{Change: i.attr.Change, Locked: i.hasLostLocks()}
	if i.sentMtime != i.attr.Mtime.UnixNano() { // the commit is unanswered
		claim.CommitMtime = i.sentMtime
	}
	for _, st := range i.streams {
		if st.doubt(); st.loc.chunk != 0 && !st.uprooted && !st.loc.shared {
			claim.Chunks = append(claim.Chunks, uint64(st.loc.chunk))
		}
	}
	return claim
}

// applyVerdict discards the dirty data if the inode was refused, and tells every open file (L10).
func (i *inode) applyVerdict(refusal error) {
	if refusal == nil {
		return
	}
	i.mu.Lock()
	defer i.mu.Unlock()
	i.discardWrites()
	i.forgetState()
	i.fail(refusal)
}

// discardWrites drops what is not committed, and voids commits under way; i.mu is held.
func (i *inode) discardWrites() {
	i.expiries++
	unfinished := i.unfinished(false)
	for _, st := range i.streams {
		st.uproot()
	}
	if unfinished {
		i.abandon()
	}
}

// forgetState makes the master's next attributes win. The cached ones include lost changes, so
// their change counter may equal or exceed the true one. i.mu is held.
func (i *inode) forgetState() {
	i.attr.Change = 0
	i.content++
	i.c.locations.begin(i.id, 0)
}
