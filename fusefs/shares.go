package fusefs

import (
	"log/slog"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/share"
)

// shares counts something that takes the mount's memory and cannot be dropped, by user.
type shares struct {
	what  string
	limit int
	log   *slog.Logger
	warn  rate.Sometimes

	mu    sync.Mutex
	usage share.Usage
}

func newShares(what string, limit int, log *slog.Logger) *shares {
	return &shares{what: what, limit: limit, log: log, warn: rate.Sometimes{Interval: time.Minute}}
}

// take counts one more for a user, unless that would exceed the user's share.
func (s *shares) take(user uint32) (ok bool) {
	s.mu.Lock()
	has := s.usage.Of(user)
	if ok = s.usage.Allows(user, 1, s.limit); ok {
		s.usage.Add(user, 1)
	}
	s.mu.Unlock()
	if !ok {
		s.warn.Do(func() {
			s.log.Warn("a user has reached a limit that depends on the mount's memory", "of", s.what, "uid", user, "count", has)
		})
	}
	return ok
}

// add counts without a check: -1 ends a take, and 1 stands for that of a predecessor.
func (s *shares) add(user uint32, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.usage.Add(user, n)
}
