package transfer

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The master commands two kinds of copy: of the same chunk from another chunkserver, or of another
// chunk that is no longer written to and of which this chunkserver may hold a replica itself.
// Either way every block is verified when it is read, so a corrupt source is detected and the next
// one tried (G5). A local replica is reflinked instead if its filesystem can do that.
//
// A source on the same host is read by short-circuit (package loan), which saves two of the four
// times that the bytes are copied. Background work does without, because the source must pace it.

// Copy executes a copy command. It tries the sources in order, this server's own replica first.
// copied is false after an error, and when a shard that was here proved right.
func (w *Worker) Copy(ctx context.Context, id proto.ChunkID, cmd *pb.CopyChunk) (copied bool, err error) {
	ctx = replica.WithRelatives(ctx, cmd.Relatives)
	if cmd.Coded != nil {
		return w.copyCoded(ctx, id, cmd)
	}
	m := w.identity.Membership()
	version := proto.Version(cmd.Version)
	sources := slices.Clone(cmd.Sources)
	slices.SortStableFunc(sources, func(a, b *pb.Replica) int {
		return own(b, m.Node) - own(a, m.Node)
	})
	var errs []error
	for _, source := range sources {
		from := w.sourceOf(source, id, cmd)
		if from == nil {
			continue
		}
		ctx := w.withHistory(ctx, cmd, w.historyOf(from))
		_, here := from.(*local)
		here = here && !cmd.Salvage
		if here && len(cmd.Reserved) == 0 &&
			w.store.Replicas().Reflink(ctx, id, version, proto.ChunkID(cmd.OfChunk), proto.Version(cmd.OfVersion)) {
			return true, nil
		}
		if peer, ok := from.(*remote); ok && cmd.Quiescent && w.network.Quiescent != nil {
			ctx = replica.WithQuiescence(ctx, func(ctx context.Context) bool { return w.network.Quiescent(ctx, peer.chunk, peer.from) })
		}
		err := w.copyFrom(ctx, id, version, throttle(from, cmd.Rate), cmd)
		from.Close()
		if err == nil {
			if here {
				w.store.Replicas().CountClone(id)
			}
			w.log.Debug("replica copied at the master's request", "chunk", id, "version", version, "of", proto.ChunkID(cmd.OfChunk), "from", source.Address)
			return true, nil
		}
		errs = append(errs, err)
		if kind := proto.KindOf(err); kind == proto.NoSpace || ctx.Err() != nil {
			break // no other source helps
		}
	}
	if len(errs) == 0 {
		return false, proto.E(proto.Invalid, "copy", fmt.Sprintf("chunk %v", id), "the command names no usable source")
	}
	return false, &proto.Error{Kind: proto.KindOf(errs[len(errs)-1]), Op: "copy", Subject: fmt.Sprintf("chunk %v version %d", id, version), Err: errors.Join(errs...)}
}

func own(source *pb.Replica, node proto.NodeID) int {
	if proto.NodeID(source.Node) == node {
		return 1
	}
	return 0
}

// copyFrom fetches the blocks that differ from the local replica, or with Afresh all of them.
func (w *Worker) copyFrom(ctx context.Context, id proto.ChunkID, version proto.Version, from replica.Source, cmd *pb.CopyChunk) error {
	from = replica.WithAgreement(from, cmd.Agreement)
	if reserved, stated := blockset.Decode(cmd.Reserved); stated {
		from = replica.WithReservation(from, reserved)
	}
	if cmd.Afresh {
		return w.store.CopyFrom(ctx, id, version, from)
	}
	return w.store.Resync(ctx, id, version, from)
}

// Repair repairs a replica's damaged or torn blocks from the holders that the command names.
func (w *Worker) Repair(ctx context.Context, id proto.ChunkID, cmd *pb.MendChunk) error {
	var others []replica.Source
	for _, holder := range cmd.Holders {
		if holder.Replica == nil {
			continue
		}
		version, lagging := holder.Version, holder.Version < cmd.Version
		if cmd.Torn {
			version, lagging = version|uint64(replica.AsWitness), holder.Incomplete
		}
		if other := w.sourceOf(holder.Replica, id, &pb.CopyChunk{Version: version}); other != nil {
			defer other.Close()
			if lagging {
				others = append(others, replica.Lagging(other))
			} else {
				others = append(others, other)
			}
		}
	}
	if cmd.Torn {
		return w.store.Replicas().MendTorn(ctx, id, proto.Version(cmd.Version), others)
	}
	return w.store.Repair(ctx, id, proto.Version(cmd.Version), others)
}
