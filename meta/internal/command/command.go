package command

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/background"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Sender sends commands for one term of leadership. All fields but the last three are required, and
// none changes once a command has been sent.
type Sender struct {
	Nodes       *registry.Registry
	Cluster     state.Config
	Log         *slog.Logger
	Timeout     time.Duration // for a command that moves no data
	CopyTimeout time.Duration // for one that may read or write a whole chunk
	// TagOf returns the tag that the replicas or shards of a chunk must have.
	TagOf func(proto.ChunkID) clonetag.Tag

	// Agreement tells whether a chunk's replicas are known to be equal, or to differ.
	Agreement func(proto.ChunkID) pb.Agreement
	// Relatives returns the chunks on a chunkserver that a copy there may share blocks with.
	Relatives func(proto.ChunkID, proto.NodeID) []uint64
	// Reflinked reports whether a chunk has stood in several places.
	Reflinked func(proto.ChunkID) bool
}

// Subject names a chunk in errors.
func Subject(c state.Chunk) string { return fmt.Sprintf("chunk %v version %d", c.ID, c.Version) }

// Each runs send for all nodes in parallel. It logs the failures and returns the failed nodes.
func (s *Sender) Each(nodes []proto.NodeID, what string, c state.Chunk, send func(proto.NodeID) error) (failed []proto.NodeID) {
	errs := make([]error, len(nodes))
	var group sync.WaitGroup
	for i, node := range nodes {
		if i < len(nodes)-1 {
			group.Go(func() { errs[i] = send(node) })
		} else {
			errs[i] = send(node)
		}
	}
	group.Wait()
	for i, err := range errs {
		if err != nil {
			failed = append(failed, nodes[i])
			s.Log.Warn(what+" failed", "chunk", c.ID, "version", c.Version, "node", nodes[i], "error", err)
		}
	}
	return failed
}

func (s *Sender) send(ctx context.Context, timeout time.Duration, node proto.NodeID, chunk proto.ChunkID, command *pb.NodeCommand) (*pb.ReplicaState, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	command.Epoch = uint64(s.Cluster.Epoch)
	replica, err := s.Nodes.Order(ctx, node, chunk, s.prioritize(ctx, node, chunk, command))
	if full, ok := ctx.Value(fullKey{}).(*FullNodes); ok && proto.KindOf(err) == proto.NoSpace {
		full.nodes.Store(node, nil)
	}
	if last, ok := ctx.Value(failureKey{}).(*atomic.Value); ok && err != nil {
		last.Store(fmt.Sprintf("chunkserver %s fails: %.300s", s.Nodes.Name(node), strings.ReplaceAll(err.Error(), "\n", "; ")))
	}
	return replica, err
}

type failureKey struct{}

// TrackFailure returns a context, and a function that describes the last command sent with it that
// has failed, or returns "".
func TrackFailure(ctx context.Context) (_ context.Context, describe func() string) {
	var last atomic.Value
	last.Store("")
	return context.WithValue(ctx, failureKey{}, &last), func() string { return last.Load().(string) }
}

type fullKey struct{}

// FullNodes is a set of chunkservers that have refused a command for lack of space.
type FullNodes struct{ nodes sync.Map }

// Contains reports whether a chunkserver is in the set.
func (f *FullNodes) Contains(node proto.NodeID) bool {
	_, ok := f.nodes.Load(node)
	return ok
}

// TrackFull returns a context, and the set that the commands sent with it fill.
func TrackFull(ctx context.Context) (context.Context, *FullNodes) {
	full := &FullNodes{}
	return context.WithValue(ctx, fullKey{}, full), full
}

// Query has a node state what it holds of a chunk.
func (s *Sender) Query(ctx context.Context, node proto.NodeID, chunk proto.ChunkID) error {
	_, err := s.Describe(ctx, node, chunk)
	return err
}

// Describe is Query, and returns the replica's state, or nil if there is none.
func (s *Sender) Describe(ctx context.Context, node proto.NodeID, chunk proto.ChunkID) (*pb.ReplicaState, error) {
	command := &pb.NodeCommand_Query{Query: &pb.QueryReplica{Chunk: uint64(chunk)}}
	return s.send(background.Without(ctx), s.Timeout, node, chunk, &pb.NodeCommand{Command: command})
}

// VersionOptions modify SetVersion.
type VersionOptions struct {
	Create        bool // create an empty replica if there is none
	Authoritative bool // accept an unclean replica as it is; otherwise that is an error
	Unclean       bool // mark the replica unclean: it may differ from others of this version
	Verify        bool // first compare every block with its checksum
	Sync          bool // make its bytes durable too

	// GrowingFrom is state.GrowingFrom, for Authoritative: a power cut may have left gaps after it.
	GrowingFrom uint64
}

// SetVersion has a replica adopt the chunk's version and refuse older ones. It returns the
// replica's state, so for a replica that has the version already it is a query.
func (s *Sender) SetVersion(ctx context.Context, node proto.NodeID, c state.Chunk, opts VersionOptions) (*pb.ReplicaState, error) {
	timeout := s.Timeout
	if opts.Verify {
		timeout = s.copyTimeout(ctx, 0)
	}
	return s.send(ctx, timeout, node, c.ID, &pb.NodeCommand{Command: &pb.NodeCommand_SetVersion{SetVersion: &pb.SetVersion{
		Chunk: uint64(c.ID), Version: uint64(c.Version),
		Create: opts.Create, Stands: opts.Authoritative, Unclean: opts.Unclean, Verify: opts.Verify, Sync: opts.Sync,
		GrowingFrom: opts.GrowingFrom,
	}}})
}

// SetVersions is SetVersion for several nodes in parallel. It returns those that failed.
func (s *Sender) SetVersions(ctx context.Context, nodes []proto.NodeID, what string, c state.Chunk, opts VersionOptions) (failed []proto.NodeID) {
	return s.Each(nodes, what, c, func(node proto.NodeID) error {
		_, err := s.SetVersion(ctx, node, c, opts)
		return err
	})
}

// Copy has the targets fetch whatever differs from the sources, which hold the chunk's version.
// rate limits each copy in bytes per second; 0 is unlimited. It returns the targets that failed.
func (s *Sender) Copy(ctx context.Context, targets []proto.NodeID, c state.Chunk, sources []proto.NodeID, rate uint64) (failed []proto.NodeID) {
	return s.copyToEach(ctx, targets, c, sources, rate, false)
}

// CopyQuiescent is Copy to members that should equal the source already. They compare the data only
// if their checksums differ, or if they or the source know of an unfinished write.
func (s *Sender) CopyQuiescent(ctx context.Context, members []proto.NodeID, c state.Chunk, source proto.NodeID) (failed []proto.NodeID) {
	return s.copyToEach(ctx, members, c, []proto.NodeID{source}, 0, true)
}

func (s *Sender) copyToEach(ctx context.Context, targets []proto.NodeID, c state.Chunk, sources []proto.NodeID, rate uint64, quiescent bool) (failed []proto.NodeID) {
	return s.Each(targets, "copy", c, func(node proto.NodeID) error {
		return s.copyReserved(ctx, node, c, sources, &pb.CopyChunk{
			Chunk: uint64(c.ID), Version: uint64(c.Version), Rate: rate, Afresh: s.Nodes.Holds(node, c).Accused,
			Agreement: s.agreement(c.ID), Quiescent: quiescent,
		})
	})
}

// Precopy is Copy to targets outside the chain while writes continue. The result mixes several
// moments, so it is stored under the previous version, which the next chain does not trust.
func (s *Sender) Precopy(ctx context.Context, targets []proto.NodeID, c state.Chunk, sources []proto.NodeID, rate uint64) (failed []proto.NodeID) {
	return s.Each(targets, "pre-copy", c, func(node proto.NodeID) error {
		return s.copyReserved(ctx, node, c, sources, &pb.CopyChunk{
			Chunk: uint64(c.ID), Version: uint64(c.Version) - 1, Rate: rate, Afresh: s.Nodes.Holds(node, c).Accused,
			OfChunk: uint64(c.ID), OfVersion: uint64(c.Version),
		})
	})
}

// Clone has a node create its replica of clone from the original, which the sources hold.
func (s *Sender) Clone(ctx context.Context, node proto.NodeID, clone, original state.Chunk, sources []proto.NodeID) error {
	return s.copy(ctx, node, sources, &pb.CopyChunk{
		Chunk: uint64(clone.ID), Version: uint64(clone.Version),
		OfChunk: uint64(original.ID), OfVersion: uint64(original.Version),
	})
}

func (s *Sender) copy(ctx context.Context, node proto.NodeID, sources []proto.NodeID, command *pb.CopyChunk) error {
	command.Tag = s.TagOf(proto.ChunkID(command.Chunk)).Wire()
	if original := cmp.Or(command.OfChunk, command.Coded.GetChunk()); original != command.Chunk && !command.Rebuild && s.Reflinked != nil {
		command.Reflinked = s.Reflinked(proto.ChunkID(original))
	}
	if s.Relatives != nil {
		command.Relatives = s.Relatives(proto.ChunkID(command.Chunk), node)
	}
	command.Sources = s.Nodes.Sources(proto.ChunkID(cmp.Or(command.OfChunk, command.Chunk)), sources)
	_, err := s.send(ctx, s.copyTimeout(ctx, command.Rate), node, proto.ChunkID(command.Chunk), &pb.NodeCommand{Command: &pb.NodeCommand_Copy{Copy: command}})
	return err
}

func (s *Sender) copyTimeout(ctx context.Context, rate uint64) time.Duration {
	timeout := s.CopyTimeout
	if background.Is(ctx) {
		timeout += PacingDelay(s.Cluster.ChunkSize)
	}
	if rate > 0 {
		timeout += time.Duration(s.Cluster.ChunkSize/rate) * 2 * time.Second
	}
	return timeout
}

func (s *Sender) replica(node proto.NodeID) *pb.Replica {
	return &pb.Replica{Node: uint32(node), Address: s.Nodes.Address(node)}
}

// Patch has a node replace the corrupt blocks of its replica with blocks of the live holders that
// match its own checksums.
func (s *Sender) Patch(ctx context.Context, node proto.NodeID, c state.Chunk, holders []registry.Stray) error {
	command := &pb.MendChunk{Chunk: uint64(c.ID), Version: uint64(s.Nodes.Holds(node, c).Version)}
	for _, h := range holders {
		if h.Alive {
			command.Holders = append(command.Holders, &pb.MendChunk_Holder{Replica: s.replica(h.Node), Version: uint64(h.Replica.Version)})
		}
	}
	_, err := s.send(ctx, s.CopyTimeout, node, c.ID, &pb.NodeCommand{Command: &pb.NodeCommand_Mend{Mend: command}})
	return err
}

// MendTorn has a member check its torn blocks against the replicas of witnesses.
func (s *Sender) MendTorn(ctx context.Context, c state.Chunk, torn registry.Member, witnesses []registry.Member) error {
	command := &pb.MendChunk{Chunk: uint64(c.ID), Version: uint64(torn.Holds.Version), Torn: true}
	for _, w := range witnesses {
		command.Holders = append(command.Holders, &pb.MendChunk_Holder{
			Replica: s.replica(w.Node), Version: uint64(w.Holds.Version),
			Incomplete: torn.Holds.Complete && w.Holds.Unclean && !w.Holds.Complete,
		})
	}
	_, err := s.send(ctx, s.CopyTimeout, torn.Node, c.ID, &pb.NodeCommand{Command: &pb.NodeCommand_Mend{Mend: command}})
	return err
}

// Delete has a node remove its replica of a live chunk, unless that is newer than version.
func (s *Sender) Delete(ctx context.Context, node proto.NodeID, chunk proto.ChunkID, version proto.Version, reason string) error {
	_, err := s.send(ctx, s.Timeout, node, chunk, &pb.NodeCommand{Command: &pb.NodeCommand_Delete{
		Delete: &pb.DeleteChunk{Chunk: uint64(chunk), Version: uint64(version), Reason: reason, Agreement: s.agreement(chunk)},
	}})
	return err
}

// DeleteFreed has a node remove replicas of freed chunks. Every release accepts an empty batch.
func (s *Sender) DeleteFreed(ctx context.Context, node proto.NodeID, batch *pb.DeleteFreed) error {
	_, err := s.send(ctx, s.Timeout, node, 0, &pb.NodeCommand{Command: &pb.NodeCommand_DeleteFreed{DeleteFreed: batch}})
	return err
}

// DeleteQuarantined has a node empty its quarantine directories.
func (s *Sender) DeleteQuarantined(ctx context.Context, node proto.NodeID) error {
	command := &pb.NodeCommand_DeleteQuarantined{DeleteQuarantined: &pb.DeleteQuarantined{}}
	_, err := s.send(ctx, s.CopyTimeout, node, 0, &pb.NodeCommand{Command: command})
	return err
}

// BalanceDisks has a node move replicas between its disks for some seconds. Busy: there may be more
// to move.
func (s *Sender) BalanceDisks(ctx context.Context, node proto.NodeID, rate uint64) error {
	command := &pb.NodeCommand_BalanceDisks{BalanceDisks: &pb.BalanceDisks{Rate: rate}}
	_, err := s.send(ctx, s.copyTimeout(background.With(ctx), rate), node, 0, &pb.NodeCommand{Command: command})
	return err
}
