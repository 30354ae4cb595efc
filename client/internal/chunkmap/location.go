package chunkmap

import (
	"slices"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// Location is what a client needs to read or write a chunk. The zero value is a hole.
type Location struct {
	Chunk     proto.ChunkID
	Version   proto.Version
	Committed bool // part of the file; otherwise readers see zeros in its place
	Shared    bool // reflinked, sealed or coded, so a writer must ask for a copy
	Fresh     bool // assigned to this client, which has not written to it yet
	Changed   bool // since the backup that the master was restored from, so it must not be used
	Lost      bool // waiting for it cannot help; valid only in the reply to Map.Refresh
	Chain     []pipeline.Hop
	Fence     proto.Fence
	Coding    *Coding // nil: replicated; otherwise the chunk is shared and durable, and has no chain

	// Only a client with credentials gets tokens. A listing has no ChainToken.
	ReadToken  proto.ChunkToken
	ChainToken proto.ChunkToken // to write and sync, or only to sync; valid with Chain alone
}

// FromWire converts a location from the master. Nil is a hole.
func FromWire(l *pb.ChunkLocation) Location {
	return Location{
		Chunk: proto.ChunkID(l.GetChunk()), Version: proto.Version(l.GetVersion()),
		Committed: l.GetCommitted(), Shared: l.GetShared() || l.GetCoding() != nil, Fresh: l.GetFresh(),
		Changed: l.GetChanged(), Lost: l.GetLost(),
		Chain: hops(l.GetChain()), Fence: proto.Fence(l.GetFence()), Coding: codingFromWire(l.GetCoding()),
		ReadToken: proto.ChunkTokenOf(l.GetReadToken()), ChainToken: proto.ChunkTokenOf(l.GetChainToken()),
	}
}

func hops(replicas []*pb.Replica) (chain []pipeline.Hop) {
	chain = slices.Grow(chain, len(replicas))
	for _, r := range replicas {
		chain = append(chain, pipeline.Hop{Node: proto.NodeID(r.Node), Address: r.Address})
	}
	return chain
}

// Incomplete reports whether the master knew no address for some replica. Nothing can be written to
// such a chain, but no replica is to blame: the master may know the address by now.
func (l Location) Incomplete() bool {
	return slices.ContainsFunc(l.Chain, func(hop pipeline.Hop) bool { return hop.Address == "" })
}

// Writable returns an error if the chain is incomplete.
func (l Location) Writable(op string) error {
	if !l.Incomplete() {
		return nil
	}
	return proto.Ref{Chunk: l.Chunk}.E(proto.ChainBroken, op, "the master has no address for one of its replicas")
}

// ReadOnly reports whether the location came with tokens, but not with one to write.
func (l Location) ReadOnly() bool {
	return l.ReadToken.Right() != 0 && l.ChainToken.Right() != proto.RightWrite
}

// replaces reports whether a write that failed at old may be retried at l: in another chunk, at a
// higher version, or at the same version if nothing was sent because old was incomplete.
func (l Location) replaces(old Location) bool {
	return l.Chunk != old.Chunk || l.Version > old.Version || old.Incomplete() && !l.Incomplete()
}

// Indexed is a location with its chunk's index in the file.
type Indexed struct {
	Index uint64
	Location
}

// First is the location of a file's first chunk, piggybacked on a lookup or a listing so that
// reading a small file needs no further RPC. Most listed files are never opened, so it enters the
// Map only at the open.
type First struct {
	Location
	Stamp  Stamp  // taken before the request
	Change uint64 // of the file, in the same reply
}

// ChainTable holds the chains that the entries of a listing refer to by number.
type ChainTable [][]pipeline.Hop

// Chains converts the chains of a listing.
func Chains(chains []*pb.Chain) ChainTable {
	table := make(ChainTable, len(chains))
	for k, chain := range chains {
		table[k] = hops(chain.Replicas)
	}
	return table
}

// Location resolves an entry's first chunk. A missing or malformed one is a hole.
func (t ChainTable) Location(first listing.First) Location {
	if first.Chunk == 0 || int64(first.Chain) >= int64(len(t)) {
		return Location{}
	}
	return Location{
		Chunk: proto.ChunkID(first.Chunk), Version: proto.Version(first.Version),
		Committed: true, Shared: first.Shared, Chain: t[first.Chain], ReadToken: first.Token,
	}
}
