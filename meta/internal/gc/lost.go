package gc

import (
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// What remains of a chunk that is lost when it is freed goes to the quarantine. A chunkserver with such
// a replica may return under another leader, so from feature level 17 the newest of these chunks are
// in the record table:
//
//	lost/N  entries of three little-endian u64, the oldest first: the chunk or shard, an inode, an index
const (
	lostPrefix    = "lost/"
	lostEntry     = 24 // bytes
	lostPerRecord = state.MaxRecordValue / lostEntry
	lostRecords   = 8
	maxLost       = 1 << 18 // in memory
)

type origin struct{ inode, index uint64 }

// lostChunks are the freed chunks and shards that were lost. Its mutex is a leaf, taken inside Apply.
type lostChunks struct {
	mu      sync.Mutex
	origins *simplelru.LRU[proto.ChunkID, origin]
	unsaved bool
}

func loadLost(records *state.Records) *lostChunks {
	l, le := &lostChunks{}, binary.LittleEndian
	l.origins, _ = simplelru.NewLRU[proto.ChunkID, origin](maxLost, nil) // the size is valid
	for key, value := range records.All() {
		for ; strings.HasPrefix(key, lostPrefix) && len(value) >= lostEntry; value = value[lostEntry:] {
			l.origins.Add(proto.ChunkID(le.Uint64(value)), origin{le.Uint64(value[8:]), le.Uint64(value[16:])})
		}
	}
	return l
}

func (l *lostChunks) add(c state.Chunk) {
	l.mu.Lock()
	defer l.mu.Unlock()
	at := origin{uint64(c.Inode), c.Index}
	l.origins.Add(c.ID, at)
	for i := 0; c.Coded() && i < len(c.Coding.Shards); i++ {
		l.origins.Add(c.Coding.Shards[i].ID, at)
	}
	l.unsaved = true
}

// among returns the origins of those chunks that were lost.
func (l *lostChunks) among(chunks []uint64) map[uint64]*pb.DeleteFreed_Origin {
	l.mu.Lock()
	defer l.mu.Unlock()
	found := map[uint64]*pb.DeleteFreed_Origin{}
	for _, id := range chunks {
		if at, ok := l.origins.Peek(proto.ChunkID(id)); ok {
			found[id] = &pb.DeleteFreed_Origin{Inode: at.inode, Index: at.index}
		}
	}
	return found
}

// takeUnsaved returns the records if they have changed.
func (l *lostChunks) takeUnsaved() (records []state.KeyValue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if !l.unsaved {
		return nil
	}
	l.unsaved = false
	ids, le := l.origins.Keys(), binary.LittleEndian
	for part := range slices.Chunk(ids[max(0, len(ids)-lostRecords*lostPerRecord):], lostPerRecord) {
		var value []byte
		for _, id := range part {
			at, _ := l.origins.Peek(id)
			value = le.AppendUint64(le.AppendUint64(le.AppendUint64(value, uint64(id)), at.inode), at.index)
		}
		records = append(records, state.KeyValue{Key: fmt.Sprint(lostPrefix, len(records)), Value: value})
	}
	return records
}

// NoteLost must precede Freed, which makes the registry forget the chunks. It runs inside Apply.
func (g *Collector) NoteLost(freed []state.Chunk, isLost func(state.Chunk) bool) {
	var count uint64
	var first state.Chunk
	for _, c := range freed {
		if c.ShardOf == 0 && isLost(c) {
			if g.lost.add(c); count == 0 {
				first = c
			}
			count++
		}
	}
	if count > 0 {
		syncx.Notify(g.queue.wake) // to save them at once
		event.LostChunksFreed(g.cfg.Log, first.Inode, count)
	}
}

// saveLost waits for the log. After a failure, this term still knows the chunks.
func (g *Collector) saveLost() {
	if records := g.lost.takeUnsaved(); records != nil && g.cfg.Store.FeatureLevel() >= proto.FeatureLevel17 {
		if _, err := g.cfg.Store.Propose(&state.PutRecords{Records: records}); err != nil {
			g.cfg.Log.Warn("cannot log which deleted chunks were lost", "error", err)
		}
	}
}
