package chunkmap

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The master can supply one chain after another that this client cannot reach, and each costs it a
// log record and commands to every member. So replacements without progress slow down.
const (
	promptReplacements = 3 // enough to drop the failed members of a chain one by one
	warnAtReplacement  = 8
)

var replacementDelay = backoff.Policy{Min: 125 * time.Millisecond, Max: 2 * time.Second}

// Failure describes a chain that could not be written to or synced.
type Failure struct {
	Inode proto.InodeID
	Index uint64
	Location
	Unwritten bool // this client never had a write to the chunk acknowledged
	Cause     error
}

// BrokenHead returns the head of the chain if the failure is that it could not be used at all.
func (f Failure) BrokenHead() (proto.NodeID, bool) {
	e, ok := errors.AsType[*pipeline.ChainError](f.Cause)
	if !ok || proto.KindOf(e) != proto.ChainBroken || len(f.Chain) == 0 {
		return 0, false
	}
	return e.FailedNode, e.FailedNode == f.Chain[0].Node
}

// Replace returns the location that takes the place of a failed one: the same chunk at a higher
// version, another chunk, or a hole. After TokenRefused it may be the same version with new tokens,
// so the cause must be that only if no request failed otherwise. It retries until the budget is
// exhausted.
func (m *Map) Replace(budget *retry.Budget, f Failure) (Location, error) {
	m.Drop(f.Inode, f.Index, f.Location)
	ctx, began := budget.Context(), time.Now()
	var spent error
	if budget.Replacements++; budget.Replacements > promptReplacements {
		if budget.Replacements == warnAtReplacement && proto.KindOf(f.Cause) == proto.ChainBroken {
			m.log.Warn("every new chain fails: "+retry.UnreachableHint, "inode", uint64(f.Inode), "chunk", f.Chunk, "error", f.Cause)
		}
		spent = syncx.Sleep(ctx, replacementDelay.Delay(budget.Replacements-promptReplacements-1))
	}
	for ; spent == nil; spent = budget.Pause() {
		stamp := m.Stamp()
		loc, err := m.askForChain(ctx, f)
		if err == nil && proto.KindOf(f.Cause) == proto.TokenRefused {
			return loc, nil
		}
		if err == nil && loc.replaces(f.Location) {
			if loc.Chunk != 0 {
				m.Fill(stamp, f.Inode, f.Index, loc)
			}
			m.log.Info("chain replaced", "inode", uint64(f.Inode), "chunk", f.Chunk, "version", loc.Version, "was", f.Version, "took", time.Since(began), "cause", f.Cause)
			return loc, nil
		}
		if err != nil && !wire.Transient(err) {
			return Location{}, err
		}
	}
	return Location{}, budget.Exhausted("write", proto.Ref{Inode: f.Inode, Chunk: f.Chunk, Text: fmt.Sprint("version ", f.Version)}, f.Cause)
}

// askForChain reports the failure, unless an outdated location explains it.
func (m *Map) askForChain(ctx context.Context, f Failure) (Location, error) {
	kind := proto.KindOf(f.Cause)
	if kind == proto.TokenRefused {
		return m.refresh(ctx, f.Inode, f.Index, true)
	}
	if kind == proto.WrongVersion || kind == proto.NoReplica || f.Incomplete() {
		if loc, err := m.Refresh(ctx, f.Inode, f.Index); err != nil || loc.replaces(f.Location) {
			return loc, err
		}
	}
	report := &pb.ReportChainFailureRequest{
		Inode: uint64(f.Inode), Chunk: uint64(f.Chunk), Version: uint64(f.Version),
		Reason: f.Cause.Error(), Unwritten: f.Unwritten, Full: kind == proto.NoSpace,
	}
	// A replica that has yet to learn the current version is not faulty.
	if chain, ok := errors.AsType[*pipeline.ChainError](f.Cause); ok && chain.FailedNode != 0 && kind != proto.WrongVersion {
		report.Failed = []uint32{uint32(chain.FailedNode)}
	}
	reply, err := m.master.ReportChainFailure(ctx, report)
	// The reply is about the chunk, not the file. If it is gone or shared, the file may have another.
	loc := FromWire(reply)
	if kind := proto.KindOf(err); kind == proto.NotFound || kind == proto.Stale || loc.Shared {
		return m.Refresh(ctx, f.Inode, f.Index)
	}
	return loc, err
}
