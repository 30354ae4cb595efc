package replica

import "github.com/distrifs/distrifs/chunk/internal/chunkfile"

// Logs and databases append a little and sync, over and over. When an append fills a hole, the
// filesystem must also journal the new blocks before the sync returns. So zeros are written ahead
// of such a file's end, enough for many syncs. They read like the hole that they replace.

const (
	smallAppend  = 64 << 10  // the most bytes by which a log grows between syncs
	appendStreak = 8         // consecutive small appends that make a replica a log
	zerosAhead   = 512 << 10 // bytes
)

// appendPattern tracks how a replica grows between syncs. Replica.mu protects it.
type appendPattern struct {
	length int64 // at the last sync
	streak int   // consecutive syncs that followed a small append
	zeros  int64 // end of the zeros written ahead
}

var manyZeros [zerosAhead]byte

// prezero writes zeros ahead of a replica that grows like a log. It precedes a sync. Needs
// mu for writing, and an open file.
func (r *Replica) prezero() {
	g := &r.growth
	grown := r.length - g.length
	g.length = r.length
	if grown <= 0 || grown > smallAppend {
		g.streak = 0
		return
	}
	if g.streak++; g.streak < appendStreak || r.compact != 0 || min(r.length+smallAppend, int64(r.layout())) <= g.zeros {
		return
	}
	from := chunkfile.BlocksOf(r.length) * chunkfile.BlockSize
	g.zeros = min(from+zerosAhead, int64(r.layout()))
	_, _ = r.file.WriteAt(manyZeros[:g.zeros-from], from) // the next write reports a full or failed disk
}

// freePrezeroed frees the zeros ahead of a log that has gone idle. Needs mu for writing, and an open
// file.
func (r *Replica) freePrezeroed() {
	if from := chunkfile.BlocksOf(r.length) * chunkfile.BlockSize; from < r.growth.zeros {
		_ = r.erase(from, r.growth.zeros, false) // it reads as zeros either way
		r.growth = appendPattern{length: r.length}
	}
}
