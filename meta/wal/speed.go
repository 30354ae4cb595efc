package wal

import (
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/consensus"
)

const (
	speedSamples = 8
	// slowAfter is how long a disk must stay slow before the operator is told.
	slowAfter = 5 * time.Second
	// A disk hangs if a call takes minHang, and hangFactor times as long as its syncs usually do.
	minHang    = time.Second
	hangFactor = 4
	// An idle log probes a slow disk, which keeps that busy for at most a fifth of the time.
	minProbeWait = time.Second
	maxProbeWait = 30 * time.Second
	probeFactor  = 4
)

// diskSpeed estimates how long a sync takes from the latest ones.
type diskSpeed struct {
	mu        sync.Mutex // a leaf
	samples   [speedSamples]time.Duration
	count     int
	typical   time.Duration
	slowSince time.Time // zero: typical is not slow
}

// add takes a sample. The estimate is the mean without the longest sample, so that a single stall
// does not count but a disk that stalls often does.
func (s *diskSpeed) add(took time.Duration, now time.Time) (typical time.Duration, slow bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.samples[s.count%speedSamples] = took
	s.count++
	if s.typical = took; s.count > 1 {
		recent := s.samples[:min(s.count, speedSamples)]
		sum := -slices.Max(recent)
		for _, sample := range recent {
			sum += sample
		}
		s.typical = sum / time.Duration(len(recent)-1)
	}
	if s.typical < consensus.SlowSync {
		s.slowSince = time.Time{}
	} else if s.slowSince.IsZero() {
		s.slowSince = now
	}
	return s.typical, !s.slowSince.IsZero() && now.Sub(s.slowSince) >= slowAfter
}

// hangAfter is how long the disk may take before its member should not lead.
func (s *diskSpeed) hangAfter() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return max(minHang, hangFactor*s.typical)
}

// nextProbe returns how long an idle log should wait before it measures the disk, if at all.
func (s *diskSpeed) nextProbe() (wait time.Duration, due bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	last := s.samples[(s.count+speedSamples-1)%speedSamples]
	return min(max(minProbeWait, probeFactor*last), maxProbeWait), max(s.typical, last) >= consensus.SlowSync
}

func (g *Group) noteSync(took time.Duration) { g.node.SetSync(g.speed.add(took, time.Now())) }

// probe measures the disk by writing again a few of the zeros that follow the log. An error ends the
// log.
func (g *Group) probe() error {
	began, l := time.Now(), g.log
	err := g.watchDisk(func() error {
		if err := writeZeros(l.file, l.end, min(l.end+recordHeader, l.prepared)); err != nil && !disk.IsFull(err) {
			return err
		}
		return l.file.Sync()
	})
	if err == nil {
		g.noteSync(time.Since(began))
	}
	return err
}
