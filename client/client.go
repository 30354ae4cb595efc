package client

import (
	"cmp"
	"context"
	"io/fs"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/claim"
	"github.com/distrifs/distrifs/client/internal/credit"
	"github.com/distrifs/distrifs/client/internal/datarpc"
	"github.com/distrifs/distrifs/client/internal/dirprefetch"
	"github.com/distrifs/distrifs/client/internal/diskcache"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/client/internal/recovery"
	"github.com/distrifs/distrifs/client/internal/replica"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/view"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/pathcache"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// dataPlane is what the client needs of pipeline.Client.
type dataPlane interface {
	openfile.Chains
	replica.Transport
	Close()
}

// Client is a connection to a cluster. It is safe for concurrent use.
type Client struct {
	hiddenParts

	opts Options
	cred Cred // of path-based calls
	root proto.InodeID

	export Export
	above  []string // the components of paths that lead to root; none with Options.Subfolder

	conn   *leader.Conn
	master pb.MasterClient
	data   dataPlane

	// The parts, in order of dependency. See the documentation of client/internal.
	queue    *writeback.Queue
	sessions *session.Manager
	locks    *filelock.Table
	atimes   *atime.Tracker
	credit   *credit.Book
	cache    *metacache.Cache
	locker   *filelock.Manager
	chunks   *chunkmap.Map
	replicas *replica.Reader
	disk     *diskcache.Cache // may be nil
	files    *openfile.Table
	view     *view.View
	prefetch *dirprefetch.Prefetcher
	passed   *passedDirs // nil except in the file commands
	rights   *cacheRights
	claim    *claim.Claim // nil unless setClaim was called

	background context.Context // of work that no call waits for; ends with Close
	stop       context.CancelFunc
	workers    *sync.WaitGroup
	releaseNow chan chan struct{} // asks releaseLoop for a round, and closes the channel after it
	closed     atomic.Bool
}

// Dial connects to the master at host:port and opens a session. For a group of masters, master may
// be a comma-separated list; one live member is enough to find the leader. Dial fails with
// Unavailable if no master replies within [Options.DialTimeout].
func Dial(ctx context.Context, master string, opts Options) (*Client, error) {
	c, err := build(master, opts)
	if err != nil {
		return nil, err
	}
	if pathcache.IsMarked(ctx) {
		c.passed = newPassedDirs()
	}
	if parts.Of(&opts).Unstarted {
		return c, nil
	}
	if err := c.connect(ctx, master); err != nil {
		return nil, err
	}
	return c, nil
}

// build returns a client that has not started.
func build(master string, opts Options) (*Client, error) {
	if len(opts.DialOptions) == 0 { // a custom dialer may take any name
		if err := checkMasters(master); err != nil {
			return nil, err
		}
	}
	opts.setDefaults()
	err := opts.checkDiskCache()
	if err != nil {
		return nil, err
	}
	if opts.source, err = opts.openCredentials(master); err != nil {
		return nil, err
	}
	conn, err := leader.Dial(master, opts.grpcOptions()...)
	if err != nil {
		return nil, &proto.Error{Kind: proto.Invalid, Op: "connect to master", Subject: master, Err: err}
	}
	if opts.Dial == nil {
		conn.BackResolver()
	}
	c := newClient(opts, conn)
	c.shareParts()
	return c, nil
}

// connect starts the client and waits for its first session. If that fails, the client is closed.
func (c *Client) connect(ctx context.Context, master string) error {
	c.start()
	err := c.findRoot(ctx, master)
	if err != nil {
		if stopErr := c.shutDown(); stopErr != nil {
			c.opts.Logger.Warn("cannot clean up after a failed dial", "error", stopErr)
		}
		return err
	}
	return c.takeClaim(ctx)
}

func checkMasters(list string) error {
	addresses, err := leader.ParseAddresses(list)
	if err != nil && list != "" {
		return proto.E(proto.Invalid, "connect to master", list, proto.ToFailure(err).Detail)
	}
	if list == "" {
		addresses = []string{""}
	}
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return proto.E(proto.Invalid, "connect to master", address, "the address must be HOST:PORT, such as 10.0.0.1:9420")
		}
	}
	return nil
}

// newClient builds each part from earlier ones. None of them refers to the Client.
func newClient(opts Options, conn *leader.Conn) *Client {
	background, stop := context.WithCancel(context.Background())
	workers, log := new(sync.WaitGroup), opts.Logger
	if opts.MemoryLimit > 0 {
		pipeline.LimitBuffers(opts.MemoryLimit / 8)
	}
	data := opts.newDataPlane()
	queue, locks := writeback.New(opts.IOTimeout, log), filelock.NewTable()
	sessions := session.New(session.Config{
		Conn: conn, Name: opts.Name, Leases: !opts.NoLeases, Timeout: opts.IOTimeout, Queue: queue, Logger: log,
		Announce: opts.source.Announce, Adopt: opts.source.AdoptAfter, Welcomed: parts.Of(&opts).Welcomed, DiskCache: opts.CacheDir != "",
	})
	atimes := atime.New(sessions.Now)
	atimes.SetMode(opts.Atime)
	book := credit.New(background, credit.NewMaster(sessions, conn), workers.Go)
	rpc := &datarpc.Master{Sessions: sessions, Atimes: atimes, Cred: opts.Cred}
	chunks, disk := chunkmap.New(rpc, log, opts.maxLeases), opts.openDiskCache()
	var c *Client
	cache := metacache.New(background, metacache.Config{
		Leases: !opts.NoLeases, WriteBack: opts.NamesBehind, MaxLeases: opts.maxLeases,
		AcquireTimeout: opts.IOTimeout, DoubtTime: session.AttemptTimeout + 5*time.Second,
		Master: sessions, Queue: queue, Locks: locks, Credit: book, Now: sessions.Now, Go: workers.Go,
		AwaitReleases: func(ctx context.Context) { c.awaitReleases(ctx) },
		NewLease:      chunks.Forget, // before it, a writer may have replaced a chunk and died without a commit
	})
	rpc.Cache = cache
	locker := filelock.New(filelock.Config{
		Table: locks, Sessions: sessions, Delegator: cache, Background: background, Go: workers.Go,
	})
	replicas := replica.New(replica.Config{
		Transport: data, Cluster: sessions, Master: rpc, Leases: cache, OpenLocal: opts.openLocal(),
		Background: background, Go: workers.Go, Logger: log,
	})
	files := openfile.New(openfile.Config{
		ReadAhead: opts.ReadAhead, ReadBuffer: opts.ReadBuffer, WriteBuffer: opts.WriteBuffer, MaxWriteBuffer: opts.maxWriteBuffer,
		IOTimeout: opts.IOTimeout, AttrTTL: metacache.UnleasedTTL, KeepSetIDs: opts.KeepSetIDs,
		Session: sessions, Master: rpc, Cache: cache, Queue: queue, Locks: locks,
		Chains: data, Chunks: chunks, Replicas: replicas, Atimes: atimes, Credit: book, Disk: disk, Offer: cache.Offers.Key,
		Background: background, Go: workers.Go, Logger: log,
	})
	metadata := &view.View{Sessions: sessions, RPC: rpc, Cache: cache, Chunks: chunks, Files: files, Atimes: atimes}
	prefetch := dirprefetch.New(cache, metadata, func(task func(context.Context)) {
		workers.Go(func() { task(background) })
	})
	c = &Client{
		opts: opts, cred: opts.Cred, conn: conn, master: sessions.Master(), data: data,
		queue: queue, sessions: sessions, locks: locks, atimes: atimes, credit: book, cache: cache, locker: locker,
		chunks: chunks, replicas: replicas, disk: disk, files: files, view: metadata, prefetch: prefetch,
		background: background, stop: stop, workers: workers, releaseNow: make(chan chan struct{}),
	}
	c.rights = newCacheRights(c)
	return c
}

// start runs the background loops. A part that must notify a later one gets it here.
func (c *Client) start() {
	ctx, spawn := c.background, c.workers.Go
	spawn(func() {
		c.sessions.Run(ctx, session.Handler{Leases: c.cache, Locks: c.locks, Credit: c.credit, ReportLocks: c.locks.Report})
	})
	spawn(func() { c.credit.Run(c.files) })
	spawn(func() { c.queue.Run(ctx, c.sessions, c.cache, c.files) })
	spawn(func() { c.cache.Run(c.files) })
	spawn(func() {
		recovery.Run(ctx, recovery.Config{Sessions: c.sessions, Queue: c.queue, Locks: c.locks, Files: c.files, Claim: c.claim, Go: spawn})
	})
	spawn(c.files.CommitPeriodically)
	spawn(c.releaseLoop)
	spawn(func() { c.opts.source.Run(ctx, c.conn.Addresses, c.opts.Dial) })
}

// findRoot waits for the first session and resolves Options.Subfolder.
func (c *Client) findRoot(ctx context.Context, master string) error {
	limited, cancel := context.WithTimeout(ctx, c.opts.DialTimeout)
	defer cancel()
	s, err := c.sessions.Await(limited, false)
	if err != nil {
		if ctx.Err() != nil {
			return wire.Interrupted(ctx, "connect to master")
		}
		if limited.Err() == nil { // a refusal
			err = explainRefusal(limited, c.master, proto.FromStatus(err))
			return proto.E(proto.KindOf(err), "connect to master", master, proto.ToFailure(err).Detail)
		}
		if noLeader := c.conn.Err(); noLeader != nil {
			return proto.E(proto.Unavailable, "connect to master", master, proto.ToFailure(noLeader).Detail)
		}
		return session.DialError(master, c.opts.DialTimeout, err)
	}
	c.root = max(proto.InodeID(s.Welcome().Root), proto.RootInode)
	c.adoptExport(s.Welcome().Export)
	if clean(c.opts.Subfolder) == "/" {
		return nil
	}
	attr, err := c.Stat(limited, c.opts.Subfolder)
	switch {
	case proto.KindOf(err) == proto.NotFound:
		return proto.E(proto.NotFound, "open subdirectory", c.opts.Subfolder, "the cluster has no such directory")
	case err != nil:
		return err
	case !attr.IsDir():
		return proto.E(proto.NotDir, "open subdirectory", c.opts.Subfolder, "")
	}
	c.root, c.above = attr.Inode, nil
	c.cache.ReturnIdle() // if this client died, its leases above the root would hold up its neighbors
	return nil
}

// explainRefusal replaces a master's refusal of this release by the upgrade step, if the cause is
// the cluster's feature level. The masters of such a cluster do not know that step.
func explainRefusal(ctx context.Context, master pb.MasterClient, refusal error) error {
	if proto.KindOf(refusal) != proto.NotSupported {
		return refusal
	}
	status, err := master.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return refusal
	}
	return cmp.Or(proto.CheckClusterLevel("", "", status.FeatureLevel), refusal)
}

// Close closes the files that are still open, puts everything that was written on stable storage,
// and ends the session. It returns the first error, and releases all resources regardless.
func (c *Client) Close() error {
	if c.closed.Swap(true) {
		return &proto.Error{Kind: proto.BadHandle, Op: "close client", Err: fs.ErrClosed}
	}
	failed := cmp.Or(c.files.CloseAll(), c.Sync(c.background))
	c.opts.Logger.Debug("directory prefetch", "counters", c.prefetch.Stats())
	c.reportLastReads()
	c.sessions.Goodbye()
	return cmp.Or(failed, c.shutDown())
}

// Sync puts everything written through this client on stable storage, in open and closed files, as
// File.Sync does for one. It continues after a failure and returns the first, which the file
// concerned reports too.
func (c *Client) Sync(ctx context.Context) error {
	failed, drained := c.files.Sync(ctx), c.queue.Sync(ctx)
	if drained != nil {
		return cmp.Or(failed, drained)
	}
	return cmp.Or(failed, c.files.SyncClosed(ctx), c.queue.SyncAll(ctx))
}

// shutDown stops all background work and closes the connections.
func (c *Client) shutDown() error {
	c.stop()
	c.data.Close()
	c.workers.Wait()
	c.replicas.Close()
	if c.disk != nil {
		c.disk.Close()
	}
	if err := c.conn.Close(); err != nil {
		return &proto.Error{Kind: proto.IO, Op: "close connection to master", Err: err}
	}
	return nil
}

// Root returns the top directory that the client can see: [Options.Subfolder], or else the root of
// its [Export].
func (c *Client) Root() proto.InodeID { return c.root }

// Cluster returns the identity of the cluster.
func (c *Client) Cluster() proto.ClusterID { return c.sessions.Cluster() }

// ChunkSize returns the cluster's chunk size in bytes.
func (c *Client) ChunkSize() int64 { return c.sessions.ChunkSize() }
