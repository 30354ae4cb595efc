package transfer

import (
	"context"
	"fmt"
	"slices"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/blockhash"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The first of some members of a chain compares their replicas by the hashes of their blocks, while
// writes continue. Every write to the others passes through it, so it knows which blocks were stable
// while they were hashed, and only a difference in those counts. The data plane refuses to hash a
// range in which a write has failed.

const (
	pieceBlocks = replica.CopyPiece / chunkfile.BlockSize
	// maxAttempts bounds how often a piece is hashed because writes to it get in the way.
	maxAttempts = 16
)

var zeroHash = blockhash.Of(chunkfile.ZeroBlock[:])[0]

// WriteTracker is pipeline.Server.TrackWrites.
type WriteTracker func(chunk uuid.UUID, off uint64, blocks int) (stop func() (written []bool))

type comparison struct {
	network   Network
	chunk     uuid.UUID
	cmd       *pb.CompareReplicas
	result    *pb.ReplicaDifference
	undecided int // blocks that were written during every attempt
}

// Compare executes a comparison command. Busy: no difference was found, but writes kept some
// blocks from being compared.
func (w *Worker) Compare(ctx context.Context, cmd *pb.CompareReplicas) (*pb.ReplicaDifference, error) {
	m, subject := w.identity.Membership(), fmt.Sprintf("chunk %v", proto.ChunkID(cmd.Chunk))
	if len(cmd.Members) < 2 || len(cmd.Members) > pipeline.MaxChain || proto.NodeID(cmd.Members[0].GetNode()) != m.Node {
		return nil, proto.E(proto.Invalid, "compare", subject, "the command must name this chunkserver and then the others")
	}
	c := comparison{
		network: w.network, chunk: m.Cluster.ChunkUUID(proto.ChunkID(cmd.Chunk)), cmd: cmd,
		result: &pb.ReplicaDifference{Variants: make([]uint32, len(cmd.Members))},
	}
	limiter := rate.NewLimiter(rate.Inf, 0)
	if cmd.Rate > 0 {
		limiter = rate.NewLimiter(rate.Limit(cmd.Rate), replica.CopyPiece)
	}
	for off, more := uint64(0), true; more && off < uint64(w.identity.Layout()); off += replica.CopyPiece {
		err := limiter.WaitN(ctx, replica.CopyPiece)
		if err == nil {
			more, err = c.comparePiece(ctx, off)
		}
		if err != nil {
			return nil, err
		}
	}
	if c.result.Blocks == 0 && c.undecided > 0 {
		return nil, proto.E(proto.Busy, "compare", subject, fmt.Sprintf("%d blocks are written all the time", c.undecided))
	}
	return c.result, nil
}

// comparePiece reports whether a replica may continue after the piece.
func (c *comparison) comparePiece(ctx context.Context, off uint64) (more bool, err error) {
	open := make([]int, pieceBlocks)
	for block := range open {
		open[block] = block
	}
	for attempt := 0; attempt < maxAttempts && len(open) > 0; attempt++ {
		stop := c.network.TrackWrites(c.chunk, off, pieceBlocks)
		hashes, err := c.hashPiece(ctx, off)
		written := stop()
		if err != nil {
			return false, err
		}
		more = slices.ContainsFunc(hashes, func(h []blockhash.Hash) bool { return len(h) == pieceBlocks })
		open = slices.DeleteFunc(open, func(block int) (decided bool) {
			column := hashesOfBlock(hashes, block)
			equal := !slices.ContainsFunc(column, func(h blockhash.Hash) bool { return h != column[0] })
			if !equal && !written[block] {
				c.addDifference(off+uint64(block)*chunkfile.BlockSize, column)
			}
			return equal || !written[block]
		})
	}
	c.undecided += len(open)
	return more, nil
}

// hashPiece returns the hashes of each member. It asks this chunkserver like the others.
func (c *comparison) hashPiece(ctx context.Context, off uint64) ([][]blockhash.Hash, error) {
	hashes := make([][]blockhash.Hash, len(c.cmd.Members))
	var group errgroup.Group
	for i, member := range c.cmd.Members {
		group.Go(func() (err error) {
			from := pipeline.Hop{Node: proto.NodeID(member.GetNode()), Address: member.GetAddress()}
			hashes[i], err = c.network.Peers.Hashes(ctx, pipeline.ReadRequest{Chunk: c.chunk, Version: proto.Version(c.cmd.Version), From: from, Offset: off}, replica.CopyPiece)
			return err
		})
	}
	return hashes, group.Wait()
}

// hashesOfBlock returns one hash for each member. A replica reads as zeros after its end.
func hashesOfBlock(hashes [][]blockhash.Hash, block int) (column []blockhash.Hash) {
	for _, own := range hashes {
		if block < len(own) {
			column = append(column, own[block])
		} else {
			column = append(column, zeroHash)
		}
	}
	return column
}

// addDifference counts a block, and separates the members that have agreed until now.
func (c *comparison) addDifference(off uint64, column []blockhash.Hash) {
	if c.result.Blocks++; c.result.Blocks == 1 || off < c.result.FirstOffset {
		c.result.FirstOffset = off
	}
	before := slices.Clone(c.result.Variants)
	for i := range column {
		first := 0
		for before[first] != before[i] || column[first] != column[i] {
			first++
		}
		c.result.Variants[i] = uint32(first)
	}
}
