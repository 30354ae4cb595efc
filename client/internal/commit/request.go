package commit

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Request is the content of one commit.
type Request struct {
	Size     uint64       // the file is at least this long afterwards
	Chunks   []uint64     // IDs of the chunks that were written
	Indexes  []uint64     // of those chunks in the file
	Written  blockset.Set // blocks that may be new to the file
	Modified Range        // covers all bytes written since the last commit
	Mtime    time.Time
	Writer   fstypes.Cred
	Within   uint64 // the request is valid only if the file is this long already
	Growing  bool   // marks the file as under construction; only the write-back queue carries it
	Final    bool   // no acknowledged chunk is left for another request

	Unsynced    bool // a chunk has writes that were not synced
	FollowsSync bool // Synced is the result of a sync just now; otherwise only its size counts
	Synced      Synced
	writtenAt   []uint32 // see pb.CommitSync

	chunkSize    uint64
	allCommitted bool
	anyStale     bool
}

// Extension returns the request that makes a file size bytes long and writes nothing. inChunk says
// that the file will end in a committed chunk.
func Extension(chunkSize, size int64, inChunk bool) Request {
	r := Request{Size: uint64(size), Final: true, chunkSize: uint64(chunkSize), allCommitted: true}
	if inChunk {
		r.Indexes = []uint64{uint64((size - 1) / chunkSize)}
	}
	return r
}

// Reservation is Extension for blocks that the replicas of a chunk have reserved. size may be 0.
func Reservation(chunkSize, size int64, c Chunk, blocks blockset.Run) Request {
	r := Extension(chunkSize, size, false)
	r.Written = blockset.Of(blocks)
	r.add(c)
	return r
}

// Synced says that a sync has covered a file up to a size, and its commits up to a change counter.
type Synced struct{ Size, Change uint64 }

// WireSync encodes what the request says about stable storage.
func (r *Request) WireSync() *pb.CommitSync {
	sync := &pb.CommitSync{Unsynced: r.Unsynced, FollowsSync: r.FollowsSync, Size: r.Synced.Size, Change: r.Synced.Change}
	if r.Unsynced {
		sync.WrittenAt = r.writtenAt
	}
	return sync
}

// Range is the bytes at Start <= offset < End. The zero value is empty.
type Range struct{ Start, End int64 }

// With returns the smallest range that covers r and a write.
func (r Range) With(start, end int64) Range {
	if r == (Range{}) {
		return Range{start, end}
	}
	return Range{min(r.Start, start), max(r.End, end)}
}

// WireModified encodes Modified, unless it covers the whole file, which nil means too.
func (r *Request) WireModified(size uint64) *pb.ByteRange {
	if r.Modified.Start == 0 && uint64(r.Modified.End) >= size && size > 0 {
		return nil
	}
	return &pb.ByteRange{Start: uint64(r.Modified.Start), End: uint64(r.Modified.End)}
}

func (r *Request) add(c Chunk) {
	r.Chunks, r.Indexes = append(r.Chunks, uint64(c.ID)), append(r.Indexes, c.Index)
	r.allCommitted, r.anyStale = r.allCommitted && c.Committed, r.anyStale || c.Stale
	r.Unsynced, r.writtenAt = r.Unsynced || c.Unsynced, append(r.writtenAt, uint32(c.WrittenAt))
}

// addsNoChunk reports whether all chunks of the request are known to be part of the file.
func (r *Request) addsNoChunk() bool { return r.allCommitted && !r.anyStale }

// Predict applies the commit to the size and the blocks in attr, unless the outcome is uncertain.
// It returns the encoded blocks to send: none if the master gets the same result without them, as for
// a dense file.
func (r *Request) Predict(attr *fstypes.Attr) (written []byte, ok bool) {
	size, mapped := max(attr.Size, r.Size), fstypes.HasBlockMap(attr)
	chunkBlocks, ok := r.Blocks(attr)
	if !ok {
		return nil, false
	}
	counted, ok := fstypes.CountedBlocks(attr)
	if !ok || len(r.Written) > maxQueuedRuns {
		return nil, false
	}
	counted = counted.Union(r.Written).Bounded()
	used := counted.Used(size, chunkBlocks)
	if mapped || used != 0 {
		written = r.Written.Encode(nil)
	}
	attr.Size = size
	fstypes.SetBlocks(attr, chunkBlocks, used)
	fstypes.SetBlockMap(attr, counted, true)
	return written, true
}

// Blocks predicts fstypes.ChunkBlocks of a file with these attributes after the commit. That is
// possible if the file has a single chunk, or if it gains no chunk and ends in the same one.
func (r *Request) Blocks(attr *fstypes.Attr) (blocks uint64, ok bool) {
	size, before := max(attr.Size, r.Size), fstypes.ChunkBlocks(attr)
	switch {
	case !r.Final:
		return 0, false
	case size <= r.chunkSize && (len(r.Indexes) == 0 || len(r.Indexes) == 1 && r.Indexes[0] == 0):
		if before == 0 && len(r.Indexes) == 0 {
			return 0, true
		}
		return Blocks(int64(size)), true
	case !r.addsNoChunk():
		return 0, false
	case size == attr.Size:
		return before, true
	}
	last := (size - 1) / r.chunkSize
	base := last * r.chunkSize
	if attr.Size <= base || !slices.Contains(r.Indexes, last) {
		return 0, false
	}
	return before + Blocks(int64(size-base)) - Blocks(int64(attr.Size-base)), true
}

// Blocks returns the 512-byte units that a chunk with so many bytes of a file counts for.
func Blocks(bytes int64) uint64 {
	return (uint64(max(bytes, 0)) + proto.BlockSize - 1) / proto.BlockSize * (proto.BlockSize / 512)
}
