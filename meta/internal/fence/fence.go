package fence

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/meta/internal/command"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// drainWait is how long chunkservers wait for the writes that got in before the fence.
const drainWait = time.Second

var resend = backoff.Policy{Min: 5 * time.Millisecond, Max: 250 * time.Millisecond}

// Nodes is the registry of chunkservers.
type Nodes interface {
	Status() []*pb.NodeStatus
	LeaseExpired(proto.NodeID) bool
	// Arrivals counts the starts of chunkservers.
	Arrivals() uint64
	Execute(context.Context, proto.NodeID, proto.ChunkID, *pb.NodeCommand) (*pb.CommandResult, error)
}

// Config holds the dependencies of a Fence. All are required.
type Config struct {
	Store *store.Store
	Nodes Nodes
	Now   func() time.Time
}

// Fence is the write fence for one term of leadership.
type Fence struct {
	cfg    Config
	epoch  proto.Epoch
	limits atomic.Pointer[pb.WriteFence] // nil while the number is 0

	mu     sync.Mutex
	issued chan struct{} // closed when the required number is issued; nil: it is
}

// Begin issues the number that an earlier term may have left required.
func Begin(cfg Config) (*Fence, error) {
	f := &Fence{cfg: cfg, epoch: cfg.Store.Config().Epoch}
	logged := f.logged()
	if logged.Required != 0 {
		f.limits.Store(&pb.WriteFence{Clients: uint32(logged.Required), Forwarded: uint32(logged.Required)})
	}
	if logged.Issued == logged.Required {
		return f, nil
	}
	return f, f.log(logged.Required, logged.Required)
}

func (f *Fence) logged() (logged state.SetFence) {
	f.cfg.Store.Read(func(st *state.State) { logged = st.Fence() })
	return logged
}

func (f *Fence) log(required, issued proto.Fence) error {
	_, err := f.cfg.Store.Propose(&state.SetFence{Required: required, Issued: issued})
	return err
}

// Limits returns what chunkservers are to refuse, or nil if the fence was never raised. The result
// must not be modified.
func (f *Fence) Limits() *pb.WriteFence { return f.limits.Load() }

// AwaitIssued waits until new locations are of use to writers, or ctx ends.
func (f *Fence) AwaitIssued(ctx context.Context) {
	f.mu.Lock()
	issued := f.issued
	f.mu.Unlock()
	if issued != nil {
		select {
		case <-issued:
		case <-ctx.Done():
		}
	}
}

// Prepare waits until every chunkserver answers or has lost its lease. It stops nobody, so Around
// need not keep writers waiting for one that has just failed.
func (f *Fence) Prepare(ctx context.Context) error {
	_, err := f.confirm(ctx, &pb.ConfirmFence{}, nil)
	return err
}

// AnnounceBackup waits until every chunkserver gives its writes the returned stamp or a later one, or
// has lost its lease. Every message that renews a lease states the stamp.
func (f *Fence) AnnounceBackup(ctx context.Context) (changes.Stamp, error) {
	since := f.cfg.Store.Stamp()
	_, err := f.confirm(ctx, &pb.ConfirmFence{Backup: true}, nil)
	return since, err
}

// Written names the chunkservers that may hold unsynced writes from before a fence.
type Written struct {
	nodes    []proto.NodeID
	arrivals uint64
}

// Around raises the fence, and calls change once no location issued so far can be used to write.
// Writers throughout the cluster wait until it returns. It fails with Busy if a chunk for which
// matters is true still has a write in progress, or replicas that differ; matters runs inside
// Store.Read. Calls must not overlap.
func (f *Fence) Around(ctx context.Context, matters func(*state.State, state.Chunk) bool, change func() error) (w Written, err error) {
	old := f.logged().Issued
	if old == math.MaxUint32 {
		return w, proto.E(proto.NoSpace, "", "", "the numbers of the write fence are used up")
	}
	next := max(old+1, byClock(f.cfg.Now()))
	defer f.holdRefused()()
	if err := f.log(next, old); err != nil {
		return w, err
	}
	defer func() { err = cmp.Or(f.log(next, next), err) }()

	w.arrivals = f.cfg.Nodes.Arrivals()
	drain := &pb.ConfirmFence{Fence: &pb.WriteFence{Clients: uint32(next), Forwarded: f.Limits().GetForwarded()}}
	drain.WaitMs = uint32(drainWait.Milliseconds())
	f.limits.Store(drain.Fence)
	if _, err := f.confirm(ctx, drain, matters); err != nil {
		return w, err
	}
	seal := &pb.ConfirmFence{Fence: &pb.WriteFence{Clients: uint32(next), Forwarded: uint32(next)}}
	f.limits.Store(seal.Fence)
	if w.nodes, err = f.confirm(ctx, seal, matters); err != nil {
		return w, err
	}
	return w, change()
}

// byClock is a lower bound for the next number: the seconds since 2000. It keeps a master that was
// restored from a backup above the numbers that were issued after the backup.
func byClock(now time.Time) proto.Fence {
	const year2000, implausible = 946_684_800, 3 << 30 // the year 2102
	if seconds := now.Unix() - year2000; seconds > 0 && seconds < implausible {
		return proto.Fence(seconds)
	}
	return 0
}

// holdRefused makes AwaitIssued wait until release is called.
func (f *Fence) holdRefused() (release func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.issued = make(chan struct{})
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		close(f.issued)
		f.issued = nil
	}
}

// Sync makes the writes from before a fence durable. It fails with Busy if a chunkserver has failed
// or restarted since, because a power loss may have taken some of them.
func (f *Fence) Sync(ctx context.Context, w Written) error {
	var group errgroup.Group
	for _, node := range w.nodes {
		group.Go(func() error {
			if _, err := f.send(ctx, node, &pb.ConfirmFence{Sync: true}); err != nil {
				return busy("chunkserver %d could not sync its disks: %v", node, err)
			}
			return nil
		})
	}
	err := group.Wait()
	if err == nil && f.cfg.Nodes.Arrivals() != w.arrivals {
		err = busy("a chunkserver restarted meanwhile")
	}
	return err
}

func (f *Fence) send(ctx context.Context, node proto.NodeID, cmd *pb.ConfirmFence) (*pb.CommandResult, error) {
	return f.cfg.Nodes.Execute(ctx, node, 0, &pb.NodeCommand{
		Epoch: uint64(f.epoch), Stamp: uint64(f.cfg.Store.Stamp()), Command: &pb.NodeCommand_ConfirmFence{ConfirmFence: cmd},
	})
}

// confirm sends a command to every chunkserver that may have a lease, and returns those that have
// answered. A nil matters ignores their pending writes.
func (f *Fence) confirm(ctx context.Context, cmd *pb.ConfirmFence, matters func(*state.State, state.Chunk) bool) ([]proto.NodeID, error) {
	nodes := f.cfg.Nodes.Status()
	answered := make([]proto.NodeID, len(nodes))
	group, ctx := errgroup.WithContext(ctx)
	for i, status := range nodes {
		node := proto.NodeID(status.Node)
		group.Go(func() error {
			for retry := resend.Start(); !f.cfg.Nodes.LeaseExpired(node); {
				result, err := f.send(ctx, node, cmd)
				if err == nil {
					answered[i] = node
					return f.checkPending(result.Pending, matters)
				}
				if retry.Wait(ctx) != nil {
					return busy("chunkserver %d (%q) does not answer", node, status.Address)
				}
			}
			return nil
		})
	}
	err := group.Wait()
	return slices.DeleteFunc(answered, func(node proto.NodeID) bool { return node == 0 }), err
}

// checkPending ignores writes of an earlier version: their replicas are resynced before any use.
func (f *Fence) checkPending(pending []*pb.ReplicaState, matters func(*state.State, state.Chunk) bool) (err error) {
	f.cfg.Store.Read(func(st *state.State) {
		for _, w := range pending {
			c, live := st.Chunk(proto.ChunkID(w.Chunk))
			if live && matters != nil && c.Version == proto.Version(w.Version) && matters(st, c) {
				if err = busy("a write to %s has not reached all its replicas", command.Subject(c)); c.Inode != 0 {
					err = wire.BusyWith(c.Inode, "a write to %s has not reached all its replicas")
				}
				return
			}
		}
	})
	return err
}

func busy(format string, args ...any) error {
	return proto.E(proto.Busy, "", "", fmt.Sprintf(format, args...))
}
