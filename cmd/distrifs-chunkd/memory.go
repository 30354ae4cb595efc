package main

import (
	"context"
	"os"
	"runtime/debug"
	"time"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/internal/syncx"
)

// With many chunks, most of the heap is their table, which holds no garbage, and the collector's
// default would double it. With few, collecting more often would only cost time.
const (
	manyChunks     = 50_000
	tightGCPercent = 40
	countEvery     = time.Minute
)

// openServer is chunk.Open that also tunes the collector until ctx ends, unless GOGC is set.
func openServer(ctx context.Context, config chunk.Config) (*chunk.Server, error) {
	if os.Getenv("GOGC") != "" {
		return chunk.Open(config)
	}
	usual := debug.SetGCPercent(tightGCPercent)
	server, err := chunk.Open(config)
	if err != nil {
		return nil, err
	}
	go func() {
		for {
			if server.Chunks() >= manyChunks {
				debug.SetGCPercent(tightGCPercent)
			} else {
				debug.SetGCPercent(usual)
			}
			if syncx.Sleep(ctx, countEvery) != nil {
				return
			}
		}
	}()
	return server, nil
}
