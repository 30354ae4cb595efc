package agent

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/chunk/internal/backups"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/chunk/internal/lease"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/chunk/internal/restore"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/chunk/internal/transfer"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/blockset"
	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/internal/dataauth"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	callTimeout = 5 * time.Second  // for a reply from the master
	warnEvery   = 10 * time.Second // while the master is unreachable

	maxChanged      = 10_000                 // replicas in one heartbeat
	maxResults      = 1000                   // results in one heartbeat
	busyReplicaWait = 100 * time.Millisecond // how long a heartbeat waits for locked replicas
)

// Options configure an agent.
type Options struct {
	Master  string // host:port, or a comma-separated list
	Address string // of the data plane, as others reach it
	Version string // of the software
	Site    proto.Site
	Dial    func(ctx context.Context, address string) (net.Conn, error)
	Network transfer.Network
	Lease   *lease.Lease          // nil: the agent keeps one of its own
	Forget  func(chunk uuid.UUID) // called after a replica was removed or replaced
	Source  *auth.Source          // nil: there are no credentials
	Guard   *dataauth.Guard       // set together with Source
	Plane   Fencer                // nil: there is no data plane, and no fence is confirmed
	Backups *backups.Keeper       // nil: one without directories
	Log     *slog.Logger

	// UsesResolver says that Dial is dial.TCP, which may then ask the masters for names.
	UsesResolver bool
	// Probe tests the network path to another chunkserver; nil: the master is not offered that.
	Probe func(context.Context, pipeline.Hop) error
	// Process is sent with each heartbeat, unless it is nil. It must not block.
	Process func() *pb.NodeProcess

	CacheDir string // for the addresses of the masters; may be empty
}

// storage is what the agent needs of the store: its disks, and the commands on single replicas.
type storage interface {
	InFlight() int64
	Volumes() []*replica.Volume
	Disks() []*pb.DiskStatus
	SetTypicalLatency(typical time.Duration)
	SetTypicalReadLatency(typical time.Duration)
	RestoreMark() *pb.RestoreMark
	SetRestoreMark(mark *pb.RestoreMark)
	HandleRollback(newest uint64) error
	Unverified() *pb.Unverified
	HoldBack(chunks []uint64, last bool)
	FinishVerification()

	SetVersion(id proto.ChunkID, v proto.Version, create bool) error
	MakeAuthoritative(id proto.ChunkID, v proto.Version) error
	AdoptUnclean(id proto.ChunkID, v proto.Version) error
	Verify(ctx context.Context, id proto.ChunkID) error
	Sync(chunk uuid.UUID, v proto.Version) error
	SyncWritten() error
	Trim(id proto.ChunkID, v proto.Version, length uint64) error
	Delete(id proto.ChunkID, v proto.Version, epoch proto.Epoch) error
	Reclaim(ctx context.Context) error
	BalanceDisks(ctx context.Context, rate uint64) error
	DecommissionDisk(ctx context.Context, path string, on bool) error
	ListDisk(path string, after proto.ChunkID) ([]uint64, error)
	Drain(ctx context.Context, rate uint64)
	Measure()
	Reserve(id proto.ChunkID, v proto.Version, blocks blockset.Set, create, sync bool) error
	Release(id proto.ChunkID, blocks blockset.Set) (blockset.Set, error)
	SetAside(id proto.ChunkID, v proto.Version, epoch proto.Epoch, from *pb.DeleteFreed_Origin) error
	DeleteQuarantined(ctx context.Context) error
}

// inventory is what the agent needs of the set of replicas.
type inventory interface {
	Preserve(id proto.ChunkID) error
	Count() int
	Find(id proto.ChunkID) *replica.Replica
	SyncListed(versions map[proto.ChunkID]proto.Version) []uint64
	HasTail(id proto.ChunkID, length uint64) bool
	State(id proto.ChunkID) *pb.ReplicaState
	StateWithin(ctx context.Context, id proto.ChunkID) (state *pb.ReplicaState, busy bool)
	Measure(ctx context.Context, buckets uint32) *pb.ReplicaSpace
	Digests(buckets uint32) []uint64
	BucketStates(number, buckets uint32) []*pb.ReplicaState
	NewestChunks() []uint64
	LastState(id proto.ChunkID) *pb.ReplicaState
	Displace(id proto.ChunkID, v proto.Version)
	VolumeOf(id proto.ChunkID) *replica.Volume
	Prepare(ctx context.Context, id proto.ChunkID)
	SetVersionInBatch(ctx context.Context, id proto.ChunkID, v proto.Version) error
	DropUnproven(id proto.ChunkID, v proto.Version, committed uint64) error
	AcquireSlot(ctx context.Context, id proto.ChunkID) (release func(), err error)
	CountWrites(id proto.ChunkID) (proto.Version, uint32, error)
	ConfirmUnverified(id proto.ChunkID, v proto.Version, writes uint32) error
	MarkAllUnclean(vol *replica.Volume, why replica.Doubt) error
	SetTag(id proto.ChunkID, v proto.Version, tag clonetag.Tag) error
}

// agent talks to the master: it registers, keeps a heartbeat stream, reports what the store holds,
// and executes the commands that come back.
type agent struct {
	Options
	store      storage
	replicas   inventory
	changes    *replica.ChangeQueue
	identity   *identity.Identity
	transfers  *transfer.Worker
	reconciler *restore.Reconciler

	sequence   atomic.Uint64 // of this incarnation's heartbeats and reports (L5)
	joined     bool          // a master has accepted this process
	cloned     bool          // it was refused as a clone, and its replicas are marked unclean
	fence      fenceLimits
	background sync.WaitGroup // commands in progress; a session does not wait for those that hang
}

// New returns the agent of a store. Run starts it.
func New(s *store.Store, o Options) *agent {
	if o.Lease == nil {
		o.Lease = lease.New()
	}
	if o.Backups == nil {
		o.Backups = backups.New(s.Identity())
	}
	if o.Source == nil {
		o.Source, _ = auth.Open(auth.Options{Dir: auth.None}) // it reads nothing that could fail
		o.Guard = dataauth.NewGuard(o.Source, o.Lease.Valid, o.Log)
	}
	return &agent{
		Options: o, store: s, replicas: s.Replicas(), changes: s.Replicas().Changes(), identity: s.Identity(),
		transfers: transfer.New(s, o.Network, o.Log), reconciler: restore.New(s, o.Forget),
	}
}

// Run keeps a session with the master until ctx ends. It fails only if the first master that
// answers belongs to another cluster or refuses the credentials.
func (a *agent) Run(ctx context.Context) error {
	conn, err := a.connect()
	if err != nil {
		return err
	}
	defer conn.Close()
	if a.UsesResolver {
		conn.BackResolver()
	}
	if a.CacheDir != "" {
		defer conn.RememberIn(filepath.Join(a.CacheDir, "masters.json"), false, a.Log)()
	}
	defer a.background.Wait()
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	a.background.Go(func() { a.Source.Run(ctx, conn.Addresses, a.Dial) })
	if a.identity.Reused() { // the master ignores numbers that the previous process has used
		a.sequence.Store(uint64(time.Now().UnixNano()))
	}
	retry, warn := reconnect.Start(), rate.Sometimes{Interval: warnEvery}
	for {
		rerouted := conn.Changed()
		registered, err := a.session(ctx, conn)
		if ctx.Err() != nil {
			return nil
		}
		if (errors.Is(err, proto.WrongCluster) || errors.Is(err, proto.Unauthenticated)) && !a.joined {
			return err
		}
		if registered {
			retry, warn = reconnect.Start(), rate.Sometimes{Interval: warnEvery}
		}
		warn.Do(func() { a.Log.Warn("no session with the master; retrying", "master", a.Master, "error", err) })
		if registered && syncx.IsClosed(rerouted) { // the next failure says why there is no new leader
			warn = rate.Sometimes{Interval: warnEvery}
		}
		if retry.WaitUnless(ctx, rerouted) != nil {
			return nil
		}
	}
}
