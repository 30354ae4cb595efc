package consensus

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// SlowSync is the time from which on a disk's syncs count as slow.
	SlowSync = 100 * time.Millisecond
	// slowFactor is how much slower than another a disk must be for the difference to matter.
	slowFactor = 4
)

// Audience counts the peers that are in contact with a member. Each keeps a stream to every master,
// so the members' counts differ only if some cannot reach one.
type Audience struct{ Clients, Chunkservers uint32 }

// exceeds reports whether more than half of the clients or of the chunkservers in a are missing in b.
func (a Audience) exceeds(b Audience) bool {
	return uint64(a.Clients) > 2*uint64(b.Clients) || uint64(a.Chunkservers) > 2*uint64(b.Chunkservers)
}

// SetAudience tells who is in contact with this member. Only the steady part is reported to the
// others, because peers that come and go reach the members at different moments.
func (n *Node) SetAudience(all, steady Audience) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.audience = all; steady != audienceOf(n.own) {
		n.report(func(r *pb.MemberReport) { r.Clients, r.Chunkservers = steady.Clients, steady.Chunkservers })
	}
}

func audienceOf(r *pb.MemberReport) Audience { return Audience{r.GetClients(), r.GetChunkservers()} }

// SetSync tells how long a sync of this member's disk typically takes, and whether that has been
// SlowSync or more for long enough to tell the operator.
func (n *Node) SetSync(typical time.Duration, slow bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.sync = max(typical, time.Microsecond); typical >= SlowSync || n.own.Slow {
		n.report(func(r *pb.MemberReport) { r.Slow = slow })
	}
}

// Sync returns how long a sync of the member's disk typically takes, or 0 if that is unknown.
func (m MemberState) Sync() time.Duration {
	return time.Duration(min(m.Report.GetSyncUs(), uint64(time.Hour/time.Microsecond))) * time.Microsecond
}

// QuorumSync returns how long the fastest majority of the reachable voters takes for a sync, which
// no choice of leader can improve. It is 0 if too few have told.
func (v View) QuorumSync() time.Duration {
	var times []time.Duration
	for _, m := range v.Members {
		if !m.Learner && m.Reachable && m.Sync() > 0 {
			times = append(times, m.Sync())
		}
	}
	slices.Sort(times)
	if i := len(v.Membership.Voters()) / 2; i < len(times) {
		return times[i]
	}
	return 0
}

func muchSlower(sync, than time.Duration) bool {
	return than > 0 && sync >= max(SlowSync, slowFactor*than)
}

// suitsBetter ranks two successors: by whom they can serve, then by speed, then by their logs.
func suitsBetter(a, b MemberState) bool {
	if x, y := audienceOf(a.Report), audienceOf(b.Report); x.exceeds(y) != y.exceeds(x) {
		return x.exceeds(y)
	}
	if slower := muchSlower(a.Sync(), b.Sync()); slower || muchSlower(b.Sync(), a.Sync()) {
		return !slower
	}
	return a.Match > b.Match
}

// canWin reports whether a majority of working voters is in contact with m. The leader counts unless
// it is faulty.
func (v View) canWin(m MemberState, leaderFaulty bool) bool {
	votes := 0
	for _, voter := range v.Members {
		works := voter.Reachable && voter.Report.GetFault() == "" && !(leaderFaulty && voter.ID == v.Leader)
		// Whom the leader hears, it can tell to campaign; its report on the leader may be older.
		if works && !voter.Learner && (voter.ID == v.Leader || !slices.Contains(m.Report.GetUnreachable(), voter.ID)) {
			votes++
		}
	}
	return 2*votes > len(v.Membership.Voters())
}
