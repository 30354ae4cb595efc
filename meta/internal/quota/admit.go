package quota

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MaxCredit is the most that one session holds. It must never be raised, because a new leader
// relies on it for the loans of the previous one.
var MaxCredit = state.Usage{Inodes: 1 << 15, Bytes: 1 << 30}

// unlimited is the room under no limit.
const unlimited = math.MaxUint64

func sum(a, b state.Usage) state.Usage {
	return state.Usage{Inodes: a.Inodes + b.Inodes, Bytes: a.Bytes + b.Bytes}
}

// less stops at zero.
func less(a, b state.Usage) state.Usage {
	return state.Usage{Inodes: a.Inodes - min(a.Inodes, b.Inodes), Bytes: a.Bytes - min(a.Bytes, b.Bytes)}
}

func least(a, b state.Usage) state.Usage {
	return state.Usage{Inodes: min(a.Inodes, b.Inodes), Bytes: min(a.Bytes, b.Bytes)}
}

func fits(need, room state.Usage) bool { return least(need, room) == need }

// room returns what the limits leave beyond so much use.
func room(limit, used state.Usage) state.Usage {
	left := less(limit, used)
	if limit.Inodes == 0 {
		left.Inodes = unlimited
	}
	if limit.Bytes == 0 {
		left.Bytes = unlimited
	}
	return left
}

// firmUsage is the usage of an account without what the trash can free.
func firmUsage(st *state.State, a state.Account) state.Usage {
	used := st.Usage(a)
	if a.Scope == state.ScopeTotal {
		used.Bytes -= st.Retained(a.Volume).Evictable()
	}
	return used
}

// free returns the room of an account that is promised to nobody. It needs mu.
func (l *Lender) free(st *state.State, a state.Account) state.Usage {
	var n uint64
	for h := range l.doubtful {
		if h.inDoubt(a.Volume) {
			n++
		}
	}
	used := sum(st.Usage(a), state.Usage{Inodes: n * MaxCredit.Inodes, Bytes: n * MaxCredit.Bytes})
	if p := l.promised[a]; p != nil {
		used = sum(used, p.Usage)
	}
	return room(st.Limit(a), used)
}

// needs is what a request adds to each account.
type needs map[state.Account]state.Usage

// shortage is an account that lacks room.
type shortage struct {
	account state.Account
	why     string // empty: it may have room once promises have ended
	need    uint64 // bytes for which the trash may give way
}

// findShortage returns nil if everything fits. It needs mu.
func (l *Lender) findShortage(st *state.State, all needs) (short *shortage) {
	for a, need := range all {
		if left := room(st.Limit(a), st.Usage(a)); !fits(need, left) {
			if short = (&shortage{a, describe(a, st.Limit(a), need.Inodes > left.Inodes), need.Bytes}); a.Scope != state.ScopeTotal {
				return short // before a total, whose trash would go in vain
			}
		} else if short == nil && !fits(need, l.free(st, a)) {
			short = &shortage{account: a}
		}
	}
	return short
}

func describe(a state.Account, limit state.Usage, inodes bool) string {
	if a.Scope == state.ScopeTotal {
		return fmt.Sprintf("the volume is limited to %d bytes with its snapshots and trash; see 'distrifs quota get'", limit.Bytes)
	}
	who := [...]string{"the volume", fmt.Sprint("user ", a.ID), fmt.Sprint("group ", a.ID)}[a.Scope]
	if inodes {
		return fmt.Sprintf("%s is limited to %d inodes; see 'distrifs quota get'", who, limit.Inodes)
	}
	return fmt.Sprintf("%s is limited to %d bytes; see 'distrifs quota get'", who, limit.Bytes)
}

// obtain calls try, inside store.Read and with mu held, until it reports no shortage. In between it
// recalls the credit that is in the way.
func (l *Lender) obtain(ctx context.Context, call *session.Call, try func(*state.State) *shortage) error {
	var waitingFor *state.Account
	stopWaiting := func() {
		if waitingFor != nil {
			l.update(*waitingFor, func(p *promised) { p.waiters-- })
			waitingFor = nil
		}
	}
	for reaped := false; ; {
		var short *shortage
		var changed chan struct{}
		l.cfg.Store.Read(func(st *state.State) {
			l.mu.Lock()
			defer l.mu.Unlock()
			stopWaiting()
			if changed, short = l.changed, try(st); short == nil || short.why != "" {
				return
			}
			waitingFor = &short.account
			l.update(short.account, func(p *promised) {
				p.waiters++
				for h := range p.holders {
					l.demand(h)
				}
			})
			l.demandDoubtful(short.account.Volume)
		})
		switch {
		case short == nil:
			return nil
		case short.why != "" && reaped:
			if short.account.Scope != state.ScopeTotal || short.need == 0 || !l.cfg.YieldTrash(ctx, short.account, short.need) {
				return call.Fail(proto.QuotaExceeded, short.why)
			}
		case short.why != "":
			l.cfg.AwaitDeletions(ctx, short.account.Volume)
			reaped = true
		default:
			if err := l.wait(ctx, call, changed); err != nil {
				l.mu.Lock()
				defer l.mu.Unlock()
				stopWaiting()
				return err
			}
		}
	}
}

// Admit waits until the quotas have room for what costs returns, and holds that room until release
// is called, which must follow the command's application. costs runs inside store.Read.
func (l *Lender) Admit(ctx context.Context, call *session.Call, costs func(*state.State) []state.Cost) (release func(), err error) {
	if !l.Enabled() {
		return func() {}, nil
	}
	var held needs
	err = l.obtain(ctx, call, func(st *state.State) *shortage {
		held = needsOf(st, slices.DeleteFunc(costs(st), func(c state.Cost) bool { return isExempt(st, call, c.Volume) }))
		short := l.findShortage(st, held)
		if short == nil {
			for a, need := range held {
				l.update(a, func(p *promised) { p.Usage, p.holds = sum(p.Usage, need), p.holds+1 })
			}
		}
		return short
	})
	if err != nil || len(held) == 0 {
		return func() {}, err
	}
	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		for a, need := range held {
			l.update(a, func(p *promised) { p.Usage, p.holds = less(p.Usage, need), p.holds-1 })
		}
		l.broadcast()
	}, nil
}

// isExempt is Call.IsExempt, but only up to twice a total. A restore adds no more than a snapshot
// had, and a tenant may claim to run one.
func isExempt(st *state.State, call *session.Call, volume uint32) bool {
	return call.IsExempt(st, volume) && !slices.ContainsFunc(totalsOver(st, volume), func(a state.Account) bool {
		return st.Usage(a).Bytes/2 > st.Limit(a).Bytes
	})
}

// totalsOver returns the totals with a limit that a volume counts in.
func totalsOver(st *state.State, volume uint32) []state.Account {
	accounts, _ := st.Limited(state.Payer{Volume: volume})
	return slices.DeleteFunc(accounts, func(a state.Account) bool { return a.Scope != state.ScopeTotal })
}

// snapshotRoom is what a total must have left for a snapshot: the largest write, or a tenth.
func snapshotRoom(limit state.Usage) state.Usage {
	return state.Usage{Bytes: max(1, min(1<<20, limit.Bytes/10))}
}

// CheckSnapshot refuses a snapshot of a volume that is at a total quota, or inside such a volume.
// What the trash can free does not count, and stays: only later writes need its room.
func (l *Lender) CheckSnapshot(ctx context.Context, volume uint32) error {
	if !l.Totals() {
		return nil
	}
	return l.obtain(ctx, &session.Call{}, func(st *state.State) *shortage {
		for _, a := range totalsOver(st, volume) {
			if !fits(snapshotRoom(st.Limit(a)), room(st.Limit(a), firmUsage(st, a))) {
				return &shortage{account: a, why: describe(a, st.Limit(a), false)}
			}
		}
		return nil
	})
}

func needsOf(st *state.State, costs []state.Cost) (all needs) {
	for _, cost := range costs {
		var paid []state.Account
		if cost.From != nil {
			paid, _ = st.Limited(*cost.From)
		}
		accounts, _ := st.Limited(cost.Payer)
		for _, a := range accounts {
			if cost.On(a) != (state.Usage{}) && !slices.Contains(paid, a) {
				if all == nil {
					all = needs{}
				}
				all[a] = sum(all[a], cost.On(a))
			}
		}
	}
	return all
}

// Borrow lends credit to the caller's session.
func (l *Lender) Borrow(ctx context.Context, call *session.Call, req *pb.BorrowRequest) (*pb.BorrowReply, error) {
	if req.NeedBytes > MaxCredit.Bytes || req.FirstBlock > req.EndBlock || req.EndBlock > blockset.Limit ||
		req.Overwrites && req.EndBlock-req.FirstBlock > MaxCredit.Bytes/proto.BlockSize {
		return nil, call.Fail(proto.Invalid, "the write is out of range")
	}
	var reply *pb.BorrowReply
	var kind proto.Kind
	err := l.obtain(ctx, call, func(st *state.State) (short *shortage) {
		var payer state.Payer
		h := l.holders[call.SessionID()]
		if payer, kind = payerOf(st, req); h == nil {
			kind = proto.SessionExpired
		}
		if kind == proto.OK {
			reply, short = l.lend(st, h, payer, req, isExempt(st, call, payer.Volume))
		}
		return short
	})
	if err != nil {
		return nil, err
	}
	return reply, call.Fail(kind, "")
}

func payerOf(st *state.State, req *pb.BorrowRequest) (state.Payer, proto.Kind) {
	attr, kind := st.Attr(proto.InodeID(req.Inode))
	if attr.Mode&posix.TypeMask == posix.TypeDir {
		return state.Payer{Volume: attr.Volume, UID: req.Uid, GID: req.Gid}, kind
	}
	return state.Payer{Volume: attr.Volume, UID: attr.UID, GID: attr.GID}, kind
}

// lend needs mu.
func (l *Lender) lend(st *state.State, h *holder, payer state.Payer, req *pb.BorrowRequest, exempt bool) (*pb.BorrowReply, *shortage) {
	accounts, byOwner := st.Limited(payer)
	limited := func(u state.Usage) (masked state.Usage) { // a loan leaves out what has no limit
		for _, a := range accounts {
			if limit := st.Limit(a); limit.Inodes != 0 {
				masked.Inodes = u.Inodes
			}
			if st.Limit(a).Bytes != 0 {
				masked.Bytes = u.Bytes
			}
		}
		return masked
	}
	need, want := limited(state.Usage{Bytes: req.NeedBytes}), limited(state.Usage{Inodes: req.WantInodes, Bytes: req.WantBytes})
	blocks, totals, copies := blockset.Run{Start: req.FirstBlock, End: req.EndBlock}, totalsOver(st, payer.Volume), state.Usage{}
	if req.Overwrites && len(totals) > 0 && !exempt {
		copies.Bytes = st.CopyCost(proto.InodeID(req.Inode), blocks)
	}
	if !fits(sum(sum(need, copies), least(want, share(MaxCredit, 2))), less(MaxCredit, h.total)) && len(h.loans) > 0 {
		l.recall(h)
	}
	if len(h.described) > maxDescribed && !h.outdated {
		l.outdate(h)
	}
	if h.recall != 0 {
		return &pb.BorrowReply{Again: true}, nil
	}
	all := func() needs {
		all := sameFor(accounts, need)
		maps.Copy(all, sameFor(totals, sum(need, copies)))
		return all
	}
	if short := l.findShortage(st, all()); short != nil && !exempt {
		// Only a holder of the whole file's lease knows for sure which blocks are new.
		if st.BlocksWithin(proto.InodeID(req.Inode), blocks).Count() == blocks.End-blocks.Start {
			need = state.Usage{}
			short = l.findShortage(st, all())
		}
		if short != nil {
			return nil, short
		}
	}
	if loan := least(copies, less(MaxCredit, sum(h.total, need))); loan != (state.Usage{}) {
		l.addLoan(h, totals, loan)
	}
	extra := least(want, less(MaxCredit, sum(h.total, need)))
	for _, a := range accounts {
		extra = least(extra, l.spare(st, a, need))
	}
	extra.Bytes -= extra.Bytes % proto.BlockSize
	if loan := sum(need, extra); loan != (state.Usage{}) {
		if !exempt {
			l.assertLoan(st, h, accounts, loan)
		}
		l.addLoan(h, accounts, loan)
	}
	addOutward(st, &h.described, payer.Volume)
	reply := &pb.BorrowReply{Volume: payer.Volume, Uid: payer.UID, Gid: payer.GID, ByOwner: byOwner, Capped: len(totals) > 0, Inodes: unlimited, Bytes: unlimited}
	has := limited(state.Usage{Inodes: 1, Bytes: 1})
	if has.Inodes != 0 {
		reply.Inodes = extra.Inodes
	}
	if has.Bytes != 0 {
		reply.Bytes = extra.Bytes
	}
	return reply, nil
}

func sameFor(accounts []state.Account, need state.Usage) needs {
	all := needs{}
	for _, a := range accounts {
		all[a] = need
	}
	return all
}

func share(u state.Usage, parts uint64) state.Usage {
	return state.Usage{Inodes: u.Inodes / parts, Bytes: u.Bytes / parts}
}

// spare returns what a session may get of an account beyond its need: a share that leaves room for
// others, and nothing while somebody waits. It needs mu.
func (l *Lender) spare(st *state.State, a state.Account, need state.Usage) state.Usage {
	holders := uint64(1)
	if p := l.promised[a]; p != nil {
		if p.waiters > 0 {
			return state.Usage{}
		}
		holders += uint64(len(p.holders))
	}
	return share(less(l.free(st, a), need), 2*holders)
}

// addLoan needs mu.
func (l *Lender) addLoan(h *holder, accounts []state.Account, loan state.Usage) {
	if h.total = sum(h.total, loan); h.loans == nil {
		h.loans = map[state.Account]state.Usage{}
	}
	for _, a := range accounts {
		h.loans[a] = sum(h.loans[a], loan)
		l.update(a, func(p *promised) { p.Usage, p.holders[h] = sum(p.Usage, loan), struct{}{} })
	}
}

// CheckUnasked guards against a client that ignores credit. It refuses a session one more inode, or
// block, in a volume that has no room. A session that may have paid with credit is let through, but
// loses that credit. Only quotas of whole volumes count, because such a client can name any owner.
// It runs inside store.Read.
func (l *Lender) CheckUnasked(st *state.State, id proto.SessionID, volume uint32, inode bool) error {
	accounts, _ := st.Limited(state.Payer{Volume: volume})
	return l.checkUnasked(st, id, accounts, inode)
}

func (l *Lender) checkUnasked(st *state.State, id proto.SessionID, accounts []state.Account, inode bool) error {
	for _, a := range accounts {
		limit, used := st.Limit(a), st.Usage(a)
		full := inode && limit.Inodes != 0 && used.Inodes >= limit.Inodes || !inode && limit.Bytes != 0 && used.Bytes >= limit.Bytes
		if isWhole(a) && full && !l.demandLoan(id, a) {
			return proto.E(proto.QuotaExceeded, "", "", describe(a, limit, inode))
		}
	}
	return nil
}

func isWhole(a state.Account) bool {
	return a.Scope == state.ScopeVolume || a.Scope == state.ScopeTotal
}

// demandLoan reports whether a session may hold credit of an account, and recalls it.
func (l *Lender) demandLoan(id proto.SessionID, a state.Account) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.holders[id]
	if h == nil || !h.inDoubt(a.Volume) && h.loans[a] == (state.Usage{}) {
		return false
	}
	l.demand(h)
	return true
}

// CheckPrepaid is CheckUnasked for a command that a correct client has paid for with credit: a
// commit, or an operation of its write-back.
func (l *Lender) CheckPrepaid(c state.Command) (err error) {
	if !l.Enabled() {
		return nil
	}
	l.cfg.Store.Read(func(st *state.State) {
		if commit := state.EffectsOf(c).Commit; commit != nil {
			if v, _ := st.VolumeOf(commit.Inode); st.UnderQuota(v.ID) && st.AddsBlocks(commit) {
				err = l.CheckUnasked(st, state.SessionOf(c), v.ID, false)
			}
		}
		for _, cost := range st.Costs(c) {
			if cost.Inodes > 0 && cost.From == nil {
				err = l.CheckUnasked(st, state.SessionOf(c), cost.Volume, true)
			} else if cost.Retains > 0 {
				err = l.checkUnasked(st, state.SessionOf(c), totalsOver(st, cost.Volume), false)
			}
		}
	})
	return err
}
