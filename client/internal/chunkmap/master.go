package chunkmap

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// lookupCount is the number of chunks that one lookup asks for.
const lookupCount = 64

// Master makes the RPCs of a Map. It fills in the caller and retries while the master is down.
type Master interface {
	GetChunkLocation(context.Context, *pb.GetChunkLocationRequest) (*pb.ChunkLocations, error)
	AssignChunk(context.Context, *pb.AssignChunkRequest) (*pb.ChunkLocations, error)
	ReportChainFailure(context.Context, *pb.ReportChainFailureRequest) (*pb.ChunkLocation, error)
}

// Locate returns a chunk's location from the cache or the master.
func (m *Map) Locate(ctx context.Context, ino proto.InodeID, index uint64) (Location, error) {
	if loc, ok := m.Get(ino, index); ok {
		return loc, nil
	}
	return m.Refresh(ctx, ino, index)
}

// Refresh asks the master for a chunk's location. It caches that and the following ones, holes
// included.
func (m *Map) Refresh(ctx context.Context, ino proto.InodeID, index uint64) (Location, error) {
	return m.refresh(ctx, ino, index, false)
}

// refresh waits for a usable fence number if a write was refused.
func (m *Map) refresh(ctx context.Context, ino proto.InodeID, index uint64, refused bool) (Location, error) {
	stamp := m.Stamp()
	reply, err := m.master.GetChunkLocation(ctx, &pb.GetChunkLocationRequest{Inode: uint64(ino), First: index, Count: lookupCount, Refused: refused})
	if err != nil {
		return Location{}, err
	}
	var found [lookupCount]Location
	for _, chunk := range reply.Chunks {
		if k := chunk.Index - index; chunk.Index >= index && k < lookupCount {
			found[k] = FromWire(chunk)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	f := m.use(ino)
	for k, loc := range found {
		m.fill(stamp, f, index+uint64(k), loc)
	}
	return found[0], nil
}

// Next returns the first chunks at or after index, skipping holes of any length. It returns none at
// the end of the file.
func (m *Map) Next(ctx context.Context, ino proto.InodeID, index uint64) ([]Indexed, error) {
	stamp := m.Stamp()
	chunks, err := m.Scan(ctx, ino, index, lookupCount)
	for _, chunk := range chunks {
		m.Fill(stamp, ino, chunk.Index, chunk.Location)
	}
	return chunks, err
}

// Scan returns up to count chunks at or after first, and leaves the cache alone.
func (m *Map) Scan(ctx context.Context, ino proto.InodeID, first uint64, count uint32) ([]Indexed, error) {
	return indexed(m.master.GetChunkLocation(ctx, &pb.GetChunkLocationRequest{Inode: uint64(ino), First: first, Count: count, OverHoles: true}))
}

// Assign asks the master for a chunk to write to at index. It assigns count chunks in all if there
// is space; Take returns the others.
func (m *Map) Assign(ctx context.Context, ino proto.InodeID, index uint64, count uint32) (Location, error) {
	stamp := m.Stamp()
	chunks, err := indexed(m.master.AssignChunk(ctx, &pb.AssignChunkRequest{Inode: uint64(ino), First: index, Count: count}))
	if count > 1 && proto.KindOf(err) == proto.NoSpace {
		return m.Assign(ctx, ino, index, 1)
	}
	var loc Location
	for _, chunk := range chunks {
		if chunk.Index == index {
			loc, chunk.Fresh = chunk.Location, false // fresh for this caller only
		}
		m.Fill(stamp, ino, chunk.Index, chunk.Location)
	}
	switch {
	case err != nil:
		return Location{}, err
	case loc.Shared:
		return Location{}, wire.InodeName(ino).E(proto.Unavailable, "assign chunk of", "the chunk was reflinked again during the call")
	case loc.Chunk == 0 || len(loc.Chain) == 0:
		return Location{}, wire.InodeName(ino).E(proto.Malformed, "assign chunk of", "the master's reply lacks the chunk")
	}
	return loc, nil
}

func indexed(reply *pb.ChunkLocations, err error) ([]Indexed, error) {
	if err != nil {
		return nil, err
	}
	chunks := make([]Indexed, len(reply.Chunks))
	for k, chunk := range reply.Chunks {
		chunks[k] = Indexed{chunk.Index, FromWire(chunk)}
	}
	return chunks, nil
}
