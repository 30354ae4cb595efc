package erasure

import (
	"fmt"
	"iter"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Limits and constants of the format.
const (
	MinData   = 2
	MaxData   = 16
	MinParity = 1
	MaxParity = 4
	MaxShards = MaxData + MaxParity

	CellSize = 64 << 10 // of new chunks; any power of two from proto.BlockSize up to it is valid
	Matrix   = 1
)

// Layout is the geometry of a coded chunk. Its methods require that it is valid.
type Layout struct {
	Data, Parity int
	Cell         int
	Length       int64 // of the chunk
}

// LayoutOf checks a description from a peer.
func LayoutOf(c *pb.Coding) (Layout, error) {
	kind, problem := proto.Malformed, ""
	switch cell := c.GetCell(); {
	case c.GetMatrix() != Matrix:
		kind, problem = proto.NotSupported, fmt.Sprintf("unknown matrix %d; upgrade this program", c.GetMatrix())
	case c.Data < MinData || c.Data > MaxData || c.Parity < MinParity || c.Parity > MaxParity:
		problem = fmt.Sprintf("%d+%d is not within %d+%d to %d+%d", c.Data, c.Parity, MinData, MinParity, MaxData, MaxParity)
	case cell < proto.BlockSize || cell > CellSize || cell&(cell-1) != 0:
		problem = fmt.Sprintf("invalid cell size %d", cell)
	case c.Length > proto.MaxChunkSize:
		problem = fmt.Sprintf("length %d exceeds the largest chunk", c.Length)
	case len(c.Shards) != int(c.Data+c.Parity):
		problem = fmt.Sprintf("%d shards for %d+%d", len(c.Shards), c.Data, c.Parity)
	default:
		return Layout{Data: int(c.Data), Parity: int(c.Parity), Cell: int(cell), Length: int64(c.Length)}, nil
	}
	return Layout{}, proto.E(kind, "use erasure coding", "", problem)
}

// Shards returns the number of data and parity shards.
func (l Layout) Shards() int { return l.Data + l.Parity }

// ShardLength returns the length of a data or parity shard.
func (l Layout) ShardLength(shard int) int64 {
	if shard >= l.Data {
		shard = 0
	}
	return l.ShardOffset(shard, l.Length)
}

// ShardOffset returns how many of the chunk's bytes before off are in a data shard. So a range of
// the chunk is one contiguous range in each.
func (l Layout) ShardOffset(shard int, off int64) int64 {
	cell, stripe := int64(l.Cell), int64(l.Cell*l.Data)
	return off/stripe*cell + min(max(off%stripe-int64(shard)*cell, 0), cell)
}

// ChunkOffset returns where the byte at off of a data shard is in the chunk.
func (l Layout) ChunkOffset(shard int, off int64) int64 {
	cell := int64(l.Cell)
	return (off/cell*int64(l.Data)+int64(shard))*cell + off%cell
}

// Part is a range of the chunk within one cell.
type Part struct {
	Offset      int64 // in the chunk
	Shard       int
	ShardOffset int64
	Length      int64
}

// Parts cuts a range of the chunk at cell boundaries, in order.
func (l Layout) Parts(from, to int64) iter.Seq[Part] {
	return func(yield func(Part) bool) {
		for off, cell := from, int64(l.Cell); off < to; {
			shard := int(off / cell % int64(l.Data))
			part := Part{off, shard, l.ShardOffset(shard, off), min(to-off, cell-off%cell)}
			if !yield(part) {
				return
			}
			off += part.Length
		}
	}
}
