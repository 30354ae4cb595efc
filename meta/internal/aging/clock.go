package aging

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
)

const (
	// Resolution is how long something new may wait for its age to start.
	Resolution = time.Second
	// MinJump is the smallest error of the wall clock that is reported.
	MinJump = time.Minute

	logEvery  = time.Minute
	reportFor = time.Hour
)

// Config holds the dependencies of a Clock.
type Config struct {
	Store      *store.Store
	Log        *slog.Logger
	Wall       func() time.Time
	Monotonic  func() time.Time // only differences count
	Tombstones func() []proto.SessionID
}

// Clock keeps the ages for one term.
type Clock struct {
	cfg Config

	mu     sync.Mutex
	ages   state.Ages
	at     time.Time // of ages; monotonic, as is jumped
	jump   time.Duration
	jumped time.Time
}

// New continues from the logged ages.
func New(cfg Config) *Clock {
	c, wall, tombstones := &Clock{cfg: cfg}, cfg.Wall(), cfg.Tombstones()
	cfg.Store.Read(func(st *state.State) { c.ages, c.at = state.AgesOf(st, wall, tombstones), cfg.Monotonic() })
	if !c.ages.Empty() { // otherwise nothing would correct the logged time
		c.noteStep(min(0, sinceWall(c.ages, wall))) // a step forward may be downtime
	}
	c.ages.Wall = store.Time(wall)
	return c
}

func sinceWall(a state.Ages, wall time.Time) time.Duration {
	return wall.Sub(time.Unix(a.Wall.Sec, int64(a.Wall.Nsec)))
}

// Ages returns the present ages. It may be called inside Store.Read.
func (c *Clock) Ages() state.Ages {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.ages.After(c.cfg.Monotonic().Sub(c.at))
}

// Jump returns the last step of the wall clock, or 0 if there was none for an hour.
func (c *Clock) Jump() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.cfg.Monotonic().Sub(c.jumped) > reportFor {
		return 0
	}
	return c.jump
}

// Run advances and logs the ages until ctx ends.
func (c *Clock) Run(ctx context.Context) {
	began := c.at
	var due time.Duration
	syncx.Every(ctx, Resolution, nil, func() {
		ages := c.advance()
		served := c.at.Sub(began)
		if served < due || ages.Empty() {
			return
		}
		due = served + min(served, logEvery) - Resolution/2
		_, _ = c.cfg.Store.Propose(&ages) // after a failure, the next term only keeps things longer
	})
}

// advance is the only writer of ages and at.
func (c *Clock) advance() (ages state.Ages) {
	var now, wall time.Time
	tombstones := c.cfg.Tombstones()
	c.cfg.Store.Read(func(st *state.State) {
		now, wall = c.cfg.Monotonic(), c.cfg.Wall() // in here, so that nothing in st is newer
		ages = c.ages.After(now.Sub(c.at)).Observe(st, tombstones)
	})
	c.noteStep(sinceWall(ages, wall.Add(-now.Sub(c.at))))
	ages.Wall = store.Time(wall)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ages, c.at = ages, now
	return ages
}

func (c *Clock) noteStep(step time.Duration) {
	if step.Abs() < MinJump {
		return
	}
	event.ClockJumped(c.cfg.Log, step.Round(time.Second))
	c.mu.Lock()
	defer c.mu.Unlock()
	c.jump, c.jumped = step, c.cfg.Monotonic()
}
