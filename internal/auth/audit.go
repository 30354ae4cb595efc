package auth

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	"golang.org/x/time/rate"
)

// Refusals, actions and those of users have separate budgets, so that neither a stranger nor a user
// can keep an action out of the log. Repetitions have a smaller one, so that one retrying peer does
// not hide the others.
const (
	actionsPerSecond  = 100
	refusalsPerSecond = 2
	usersPerSecond    = 2
	recordsBurst      = 1000
	repeatEvery       = 10 * time.Second
	repeatBurst       = 5
	maxRepeaters      = 1024
	maxAuditText      = 512
)

// Audit records administrative actions and refusals at a bounded rate. A nil Audit records nothing.
type Audit struct {
	log *slog.Logger

	mu                       sync.Mutex
	actions, refusals, users budget
	repeats                  *simplelru.LRU[[2]string, *rate.Limiter]
}

type budget struct {
	limiter    *rate.Limiter
	suppressed int
}

// NewAudit returns an Audit that writes to log.
func NewAudit(log *slog.Logger) *Audit {
	a := &Audit{log: log}
	a.actions.limiter = rate.NewLimiter(actionsPerSecond, recordsBurst)
	a.refusals.limiter = rate.NewLimiter(refusalsPerSecond, recordsBurst)
	a.users.limiter = rate.NewLimiter(usersPerSecond, recordsBurst)
	a.repeats, _ = simplelru.NewLRU[[2]string, *rate.Limiter](maxRepeaters, nil) // the size is valid
	return a
}

// take returns the attributes of a record, which count those suppressed before it, or nil.
func (b *budget) take(allowed bool, who, what string) []any {
	if !allowed || !b.limiter.Allow() {
		b.suppressed++
		return nil
	}
	attrs := []any{"who", who, "what", what}
	if b.suppressed > 0 {
		attrs, b.suppressed = append(attrs, "suppressed", b.suppressed), 0
	}
	return attrs
}

// Undecided wraps the error of a server that cannot judge a peer yet. That is no refusal: the peer
// tries again, or elsewhere.
type Undecided struct{ Err error }

func (u Undecided) Error() string { return u.Err.Error() }
func (u Undecided) Unwrap() error { return u.Err }

// Refused records that a peer was denied something.
func (a *Audit) Refused(who, what string, why error) {
	if _, undecided := errors.AsType[Undecided](why); a == nil || undecided {
		return
	}
	who, what = clip(who), clip(what)
	a.mu.Lock()
	repeats, ok := a.repeats.Get([2]string{who, what})
	if !ok {
		repeats = rate.NewLimiter(rate.Every(repeatEvery), repeatBurst)
		a.repeats.Add([2]string{who, what}, repeats)
	}
	attrs := a.refusals.take(repeats.Allow(), who, what)
	a.mu.Unlock()
	if attrs != nil {
		a.log.Warn("audit: refused", append(attrs, "why", clip(fmt.Sprint(why)))...)
	}
}

// Action records what an administrator, or a machine that joins, has done.
func (a *Audit) Action(who, what string, details ...any) {
	if a != nil {
		a.action(&a.actions, who, what, details)
	}
}

// UserAction is Action for what any user of a mount can cause.
func (a *Audit) UserAction(who, what string, details ...any) {
	if a != nil {
		a.action(&a.users, who, what, details)
	}
}

func (a *Audit) action(b *budget, who, what string, details []any) {
	a.mu.Lock()
	attrs := b.take(true, clip(who), clip(what))
	a.mu.Unlock()
	if attrs != nil {
		a.log.Info("audit: action", append(attrs, details...)...)
	}
}

func clip(text string) string { return RedactTokens(text[:min(len(text), maxAuditText)]) }
