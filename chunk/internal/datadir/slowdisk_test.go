package datadir

import (
	"testing"
	"time"
)

// beat feeds a detector samples as RunProbes does, and counts how often its verdict changes.
type beat struct {
	slowDetector
	now   time.Time
	floor time.Duration
}

func newBeat(typical time.Duration) *beat {
	return &beat{slowDetector: slowDetector{typical: typical}, now: time.Unix(1e9, 0)}
}

func (b *beat) run(length time.Duration, took func(i int) time.Duration) (changes int) {
	for i, end := 0, b.now.Add(length); b.now.Before(end); i++ {
		if b.inDoubt {
			b.now = b.now.Add(resampleEvery)
		} else {
			b.now = b.now.Add(probeEvery)
		}
		if b.add(b.now, took(i), b.floor, slowAfter) {
			changes++
		}
	}
	return changes
}

func always(d time.Duration) func(int) time.Duration { return func(int) time.Duration { return d } }

// except returns samples of which every fifth is different.
func except(usual, fifth time.Duration) func(int) time.Duration {
	return func(i int) time.Duration {
		return map[bool]time.Duration{false: usual, true: fifth}[i%5 == 4]
	}
}

func TestSlowDiskIsFound(t *testing.T) {
	const ms = time.Millisecond
	b := newBeat(ms)
	for _, c := range []struct {
		name   string
		length time.Duration
		took   func(int) time.Duration
		want   bool // slow
	}{
		{"as fast as others", time.Hour, always(ms), false},
		{"outliers", time.Hour, except(ms, time.Minute), false},
		{"slower, not far", time.Hour, always(80 * ms), false},
		{"a burst", slowAfter, always(2 * time.Second), false},
		{"as fast again", time.Hour, always(ms), false},
		{"far slower", time.Minute, always(200 * ms), true},
		{"better, not well", 2 * time.Hour, always(80 * ms), true},
		{"well for a while", minProbation, always(ms), true},
		{"far slower again", time.Hour, always(200 * ms), true},
		{"well", time.Minute, always(ms), false},
		{"a relapse, with fast moments", time.Minute, except(200*ms, ms), true},
		{"well, on a longer probation", time.Minute, always(ms), true},
		{"well for long", 2 * maxProbation, always(ms), false},
		{"slow once more", time.Minute, always(200 * ms), true},
		{"well, on the first probation", time.Minute, always(ms), false},
	} {
		changes := b.run(c.length, c.took)
		if b.slow != c.want || changes > 1 {
			t.Fatalf("%s: slow is %v after %d changes", c.name, b.slow, changes)
		}
	}
}

// No disk is slow if all disks of a busy cluster are alike, or if there is none to compare with.
func TestNoDiskIsSlowAlone(t *testing.T) {
	for _, typical := range []time.Duration{0, 2 * time.Second} {
		b := newBeat(typical)
		if b.run(24*time.Hour, always(3*time.Second)); b.slow {
			t.Errorf("slow, where %v is typical", typical)
		}
	}
}
