package quota

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// recallTimeout is how long a session that sends keepalives may keep others waiting for its credit.
const recallTimeout = time.Minute

// Config holds the dependencies of a Lender. All fields are required.
type Config struct {
	Store    *store.Store
	Sessions *session.Table
	// AwaitDeletions waits briefly until the unlinked and closed files of a volume are freed.
	AwaitDeletions func(ctx context.Context, volume uint32)
	// YieldTrash frees the trash for a total, and reports whether it may have room for need now.
	YieldTrash func(ctx context.Context, total state.Account, need uint64) bool
	Stopping   <-chan struct{} // closed when the term ends
}

// Lender keeps the credit of one term.
type Lender struct {
	cfg     Config
	epoch   uint64
	enabled atomic.Bool // there has been a quota in this term
	totals  atomic.Bool // likewise, a total

	mu       sync.Mutex
	changed  chan struct{} // closed and replaced when credit or holds end, or a recall begins
	holders  map[proto.SessionID]*holder
	promised map[state.Account]*promised
	doubtful map[*holder]struct{} // holders whose loans are unknown in some volume
	recalls  uint64               // begun so far
}

// holder is a session that may have credit.
type holder struct {
	id    proto.SessionID
	total state.Usage
	loans map[state.Account]state.Usage
	terms
	recall  uint64    // the number of the outstanding one, or 0
	awaited time.Time // since when somebody waits for the recall; zero: nobody has
	wake    chan struct{}
}

// promised is what an account has given out beyond its usage.
type promised struct {
	state.Usage
	holders map[*holder]struct{}
	holds   int // admitted commands that are not applied yet
	waiters int
}

// New returns a Lender to which the logged sessions are unknown, if there are quotas.
func New(cfg Config) *Lender {
	l := &Lender{
		cfg: cfg, epoch: uint64(cfg.Store.Config().Epoch), changed: make(chan struct{}),
		holders: map[proto.SessionID]*holder{}, promised: map[state.Account]*promised{}, doubtful: map[*holder]struct{}{},
	}
	cfg.Store.Read(func(st *state.State) {
		for _, info := range st.Sessions() {
			if cfg.Sessions.IsLive(info.ID) {
				l.holders[info.ID] = &holder{id: info.ID}
			}
		}
		if st.QuotaCount() > 0 {
			l.inherit(st)
		}
	})
	return l
}

// Enabled reports whether there may be quotas.
func (l *Lender) Enabled() bool { return l.enabled.Load() }

// Totals reports whether there may be total quotas.
func (l *Lender) Totals() bool { return l.totals.Load() }

// recall needs mu.
func (l *Lender) recall(h *holder) {
	if h.recall != 0 {
		return
	}
	l.recalls++
	h.recall = l.recalls
	if h.wake != nil {
		syncx.Notify(h.wake)
	}
	l.broadcast()
}

// demand is recall for a caller that waits for it.
func (l *Lender) demand(h *holder) {
	if l.recall(h); h.awaited.IsZero() {
		h.awaited = l.cfg.Sessions.Now()
		l.cfg.Sessions.AwaitSession(h.id)
	}
}

func (l *Lender) broadcast() {
	close(l.changed)
	l.changed = make(chan struct{})
}

// Attach precedes the Welcome of a stream, which must state Enabled. The channel fires when Recall
// may have news.
func (l *Lender) Attach(s *session.Session) <-chan struct{} {
	l.mu.Lock()
	defer l.mu.Unlock()
	if s.Ended() { // nothing would remove it
		return nil
	}
	h := l.holders[s.ID]
	if h == nil {
		h = &holder{id: s.ID}
		l.holders[s.ID] = h
	}
	if h.wake = make(chan struct{}, 1); h.recall != 0 {
		syncx.Notify(h.wake)
	}
	return h.wake
}

// Recall returns a session's outstanding recall, or nil.
func (l *Lender) Recall(id proto.SessionID) *pb.CreditRecall {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.holders[id]; h != nil && h.recall != 0 {
		return &pb.CreditRecall{Epoch: l.epoch, Number: h.recall, Changed: h.outdated, Totals: l.Totals()}
	}
	return nil
}

// Return takes the answer to a recall. It ignores any but the outstanding one.
func (l *Lender) Return(id proto.SessionID, recall *pb.CreditRecall) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.holders[id]; h != nil && h.recall != 0 && recall.GetEpoch() == l.epoch && recall.Number == h.recall {
		l.settle(h)
	}
}

// EndSession frees the credit of a session whose write-back has been applied.
func (l *Lender) EndSession(id proto.SessionID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if h := l.holders[id]; h != nil {
		l.settle(h)
		delete(l.holders, id)
	}
}

// settle needs mu.
func (l *Lender) settle(h *holder) {
	for a, loan := range h.loans {
		l.update(a, func(p *promised) {
			p.Usage = less(p.Usage, loan)
			delete(p.holders, h)
		})
	}
	kept := h.terms
	if h.outdated {
		kept = terms{}
		delete(l.doubtful, h)
	}
	*h = holder{id: h.id, terms: kept, wake: h.wake}
	l.broadcast()
}

// update changes the record of an account, which exists only while it is in use. It needs mu.
func (l *Lender) update(a state.Account, change func(*promised)) {
	p := l.promised[a]
	if p == nil {
		p = &promised{holders: map[*holder]struct{}{}}
		l.promised[a] = p
	}
	if change(p); len(p.holders) == 0 && p.holds == 0 && p.waiters == 0 {
		delete(l.promised, a)
	}
}

// IgnoresRecall reports whether a session's keepalives must go unanswered, so that it becomes overdue.
func (l *Lender) IgnoresRecall(id proto.SessionID) bool {
	if !l.Enabled() {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	h := l.holders[id]
	return h != nil && l.ignores(h)
}

func (l *Lender) ignores(h *holder) bool {
	return !h.awaited.IsZero() && l.cfg.Sessions.Now().Sub(h.awaited) >= recallTimeout
}

// Overdue lists the sessions that others wait for, and that have not been renewed for a lease time.
// A session without leases sends keepalives less often, and is left to its timeout.
func (l *Lender) Overdue(lease time.Duration) (list []*session.Session) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.Enabled() {
		return nil
	}
	for _, id := range slices.Sorted(maps.Keys(l.holders)) {
		if h := l.holders[id]; !h.awaited.IsZero() {
			if s := l.cfg.Sessions.Unrenewed(id, lease); s != nil && (s.UsesLeases() || l.ignores(h)) {
				list = append(list, s)
			}
		}
	}
	return list
}

func (l *Lender) wait(ctx context.Context, call *session.Call, changed <-chan struct{}) error {
	select {
	case <-changed:
		return nil
	case <-l.cfg.Stopping:
		return wire.Stopping(call.Op)
	case <-ctx.Done():
		return call.Fail(proto.Unavailable, "another client has not returned its share of the quota; try again")
	}
}
