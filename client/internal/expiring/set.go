package expiring

import "time"

// Set holds each key for a fixed time. The zero value with a TTL is ready to use.
type Set[K comparable] struct {
	TTL time.Duration
	// Limit, if positive, is how many additions are remembered; the oldest are evicted early.
	// Leave it zero if correctness depends on membership.
	Limit int

	until map[K]time.Time
	queue []addition[K] // oldest first
}

type addition[K comparable] struct {
	key   K
	until time.Time
}

// Add inserts a key, or restarts its lifetime.
func (s *Set[K]) Add(key K) {
	now := time.Now()
	for len(s.queue) > 0 && (!now.Before(s.queue[0].until) || s.Limit > 0 && len(s.queue) >= s.Limit) {
		if oldest := s.queue[0]; s.until[oldest.key].Equal(oldest.until) {
			delete(s.until, oldest.key)
		}
		s.queue = s.queue[1:]
	}
	if s.until == nil {
		s.until = map[K]time.Time{}
	}
	until := now.Add(s.TTL)
	s.until[key] = until
	s.queue = append(s.queue, addition[K]{key, until})
}

// Remove ends a key's lifetime early.
func (s *Set[K]) Remove(key K) { delete(s.until, key) }

// Has reports whether a key was added less than TTL ago.
func (s *Set[K]) Has(key K) bool {
	until, ok := s.until[key]
	return ok && time.Now().Before(until)
}
