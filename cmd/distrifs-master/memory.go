package main

import (
	"context"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
)

// Most of a large heap is the tables. They have no pointers, so they add little to the cost of a
// collection, and the room for garbage need not grow with them.
const (
	loosePercent = 50
	tightPercent = 10
	minGarbage   = 256 << 20 // bytes that may pile up before loosePercent is lowered
	tuneEvery    = time.Second
)

// gcPercent returns the collector's setting for a live heap, of which it must scan some bytes.
func gcPercent(live, scanned uint64) int {
	return int(min(max(100*max(minGarbage, 2*scanned)/max(live, 1), tightPercent), loosePercent))
}

// tuneCollector follows the size of the heap until ctx ends, unless GOGC is set. Unless GOMEMLIMIT is,
// it also keeps garbage from taking the last eighth of the process's memory.
func tuneCollector(ctx context.Context, memory int64) {
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(memory - memory/8)
	}
	if os.Getenv("GOGC") != "" {
		return
	}
	percent := loosePercent
	debug.SetGCPercent(percent)
	heap := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/total:bytes"}}
	go syncx.Every(ctx, tuneEvery, nil, func() {
		metrics.Read(heap)
		if next := gcPercent(heap[0].Value.Uint64(), heap[1].Value.Uint64()); next != percent {
			percent = next
			debug.SetGCPercent(percent) // it stops the world
		}
	})
}
