package client

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"

	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/datarpc"
	"github.com/distrifs/distrifs/client/internal/dirprefetch"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/replica"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Defaults of Options.
const (
	DefaultDialTimeout = 10 * time.Second
	DefaultIOTimeout   = 60 * time.Second
	DefaultReadAhead   = 8 << 20
	DefaultReadBuffer  = 128 << 20
	DefaultWriteBuffer = 64 << 20

	// cacheTTL bounds the age of cached attributes and entries when leases are off.
	cacheTTL = metacache.UnleasedTTL

	minBuffer  = 4 * PieceSize // so that no file waits for itself
	maxMessage = 16 << 20      // bytes of a message of the control plane
)

// Options of Dial. The zero value of each field means its default.
type Options struct {
	Name        string        // who this client is, for people; default host and pid
	Subfolder   string        // the path layer and Root start here; default "/"
	Cred        Cred          // on whose behalf the path layer acts; default this process, with its umask
	DialTimeout time.Duration // for the first answer of the master; default 10 s
	IOTimeout   time.Duration // how long a call retries while servers are away; default 60 s
	ReadAhead   int64         // bytes read ahead per open file, at most; default 8 MiB; negative: none
	ReadBuffer  int64         // bytes read ahead of all files together, at most; default 128 MiB
	WriteBuffer int64         // bytes not yet acknowledged of all files together, at most; default 64 MiB, at least 4 MiB
	Atime       Atime         // which reads update access times; default none
	KeepSetIDs  bool          // writing leaves set-id bits to the caller, who knows more of the writer: a mount

	// NoLeases gives the old consistency: an open sees what was closed before it,
	// attributes and names may be 1 s old.
	NoLeases bool
	// NamesBehind answers changes of names before they are durable, where leases allow it:
	// close of the file or SyncDir says that they are.
	NamesBehind bool
	// NoShortCircuit has everything go by TCP, also where a server is on this host and has a
	// unix socket, or would lend the file.
	NoShortCircuit bool
	// PermissionsChecked says that who calls has made sure that Cred may search the
	// directories it looks into, as the kernel does for a mount.
	PermissionsChecked bool

	Logger *slog.Logger // default: discards

	Dial        func(ctx context.Context, address string) (net.Conn, error)                         // data plane; default TCP, and unix sockets to chunkservers on this host
	Borrow      func(address string, chunk uuid.UUID, version proto.Version) (*loan.Replica, error) // short-circuit reads; default loan.Borrow, none with another Dial
	DialOptions []grpc.DialOption                                                                   // control plane; added to the defaults

	processUmask bool                      // Cred is the default, see creator
	maxLeases    int                       // for tests; 0 selects the default
	wrapData     func(dataPlane) dataPlane // for tests; may be nil
}

// dataPlane is what the client needs of pipeline.Client.
type dataPlane interface {
	openfile.Chains
	replica.Transport
	Close()
}

// Client is one session with a cluster. It is safe for concurrent use.
type Client struct {
	opts     Options
	cred     Cred // of the path layer
	conn     *grpc.ClientConn
	master   pb.MasterClient
	data     dataPlane
	sessions *session.Manager
	locks    *filelock.Table
	locker   *filelock.Manager
	rpc      *datarpc.Master
	chunks   *chunkmap.Map
	replicas *replica.Reader
	files    *openfile.Table
	prefetch *dirprefetch.Prefetcher
	atimes   *atime.Tracker
	cache    *metacache.Cache
	queue    *writeback.Queue
	cluster  clusterInfo
	root     proto.InodeID

	background context.Context // of work that no call waits for; ends with Close
	stop       context.CancelFunc
	workers    sync.WaitGroup

	closed atomic.Bool
}

// clusterInfo is set once, from the first session, before any file is opened.
type clusterInfo struct {
	proto.ClusterID
	chunkSize int64
}

func (c *clusterInfo) ChunkSize() int64 { return c.chunkSize }

// Dial connects to the master at host:port and opens a session. It gives up
// with Unavailable after Options.DialTimeout.
func Dial(ctx context.Context, master string, opts Options) (*Client, error) {
	opts.setDefaults()
	conn, err := grpc.NewClient("passthrough:///"+master, opts.grpcOptions()...)
	if err != nil {
		return nil, &proto.Error{Kind: proto.Invalid, Op: "connect to master", Subject: master, Err: err}
	}
	c := newClient(opts, conn)
	if err := c.start(ctx, master); err != nil {
		if endErr := c.end(); endErr != nil {
			c.opts.Logger.Warn("closing after a failed dial", "error", endErr)
		}
		return nil, err
	}
	return c, nil
}

func (o *Options) setDefaults() {
	setDefault := func(d *time.Duration, value time.Duration) {
		if *d <= 0 {
			*d = value
		}
	}
	setDefault(&o.DialTimeout, DefaultDialTimeout)
	setDefault(&o.IOTimeout, DefaultIOTimeout)
	if o.Name == "" {
		host, err := os.Hostname()
		if err != nil {
			host = "unknown host"
		}
		o.Name = fmt.Sprintf("%s pid %d", host, os.Getpid())
	}
	if c := o.Cred; c.UID == 0 && c.GID == 0 && c.Groups == nil && c.Umask == 0 {
		o.Cred, o.processUmask = processCred(), true
	}
	if o.ReadAhead == 0 {
		o.ReadAhead = DefaultReadAhead
	}
	if o.ReadBuffer <= 0 {
		o.ReadBuffer = DefaultReadBuffer
	}
	if o.WriteBuffer <= 0 {
		o.WriteBuffer = DefaultWriteBuffer
	}
	o.WriteBuffer = max(o.WriteBuffer, minBuffer)
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
}

// nearby tells whether servers of this host are reached in shorter ways than by TCP.
func (o *Options) nearby() bool { return o.Dial == nil && !o.NoShortCircuit }

// dialData says how chunkservers are reached; nil: by TCP.
func (o *Options) dialData() func(ctx context.Context, address string) (net.Conn, error) {
	if o.nearby() {
		return samehost.Dial
	}
	return o.Dial
}

// openLocal returns how replicas on this host are opened for short-circuit reads, or nil.
func (o *Options) openLocal() func(string, uuid.UUID, proto.Version) (*loan.Replica, error) {
	switch {
	case o.NoShortCircuit:
		return nil
	case o.Borrow == nil && o.nearby():
		return loan.Borrow
	}
	return o.Borrow
}

// processCred is on whose behalf this process runs.
func processCred() Cred {
	cred := Cred{UID: uint32(os.Geteuid()), GID: uint32(os.Getegid())}
	if groups, err := os.Getgroups(); err == nil {
		for _, g := range groups {
			cred.Groups = append(cred.Groups, uint32(g))
		}
	}
	return cred
}

func (o *Options) grpcOptions() []grpc.DialOption {
	options := []grpc.DialOption{
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithNoProxy(),
		grpc.WithStaticStreamWindowSize(proto.StreamWindow),
		grpc.WithStaticConnWindowSize(proto.ConnectionWindow),
		grpc.WithDefaultCallOptions(grpc.WaitForReady(true), grpc.MaxCallRecvMsgSize(maxMessage), grpc.MaxCallSendMsgSize(maxMessage)),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{Time: 10 * time.Second, Timeout: 4 * time.Second, PermitWithoutStream: true}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff:           backoff.Dial,
			MinConnectTimeout: 3 * time.Second,
		}),
	}
	if o.nearby() {
		options = append(options, grpc.WithContextDialer(samehost.DialControl))
	}
	return append(options, o.DialOptions...)
}

func newClient(opts Options, conn *grpc.ClientConn) *Client {
	c := &Client{
		opts: opts, cred: opts.Cred, conn: conn, master: pb.NewMasterClient(conn),
		data:  pipeline.NewClient(pipeline.ClientOptions{Dial: opts.dialData(), Logger: opts.Logger, Levels: proto.SupportedLevels()}),
		locks: filelock.NewTable(),
		queue: writeback.New(opts.IOTimeout, opts.Logger),
		files: new(openfile.Table),
	}
	if opts.wrapData != nil {
		c.data = opts.wrapData(c.data)
	}
	c.background, c.stop = context.WithCancel(context.Background())
	c.sessions = session.New(session.Config{
		Conn: conn, Name: opts.Name, Leases: !opts.NoLeases, Timeout: opts.IOTimeout, Barrier: c.queue.Drain, Logger: opts.Logger,
	})
	c.atimes = atime.New(c.sessions.Now)
	c.atimes.SetMode(opts.Atime)
	c.cache = metacache.New(c.background, metacache.Config{
		Leases: !opts.NoLeases, WriteBack: opts.NamesBehind, MaxLeases: opts.maxLeases,
		AcquireTimeout: opts.IOTimeout, DoubtTime: session.AttemptTimeout + 5*time.Second,
		Master: leaseMaster{c.sessions}, Files: c.files, Queue: c.queue, Locks: c.locks,
		Now: c.sessions.Now, Go: c.workers.Go,
	})
	c.prefetch = dirprefetch.New(c.cache, dirSource{c}, func(task func(context.Context)) {
		c.workers.Go(func() { task(c.background) })
	})
	c.initDataPath()
	c.locker = filelock.New(filelock.Config{
		Table: c.locks, Sessions: c.sessions, Delegator: c.cache, Background: c.background, Go: c.workers.Go,
	})
	return c
}

func (c *Client) initDataPath() {
	opts, atimes, sessions := &c.opts, c.atimes, c.sessions
	c.rpc = &datarpc.Master{Sessions: sessions, Cache: c.cache, Atimes: atimes, Cred: c.cred}
	c.chunks = chunkmap.New(c.rpc, opts.Logger)
	c.replicas = replica.New(replica.Config{
		Transport: c.data, Cluster: &c.cluster, Master: c.rpc, Leases: c.cache, OpenLocal: opts.openLocal(),
		Background: c.background, Go: c.workers.Go, Logger: opts.Logger,
	})
	c.files.Init(openfile.Config{
		ReadAhead: opts.ReadAhead, ReadBuffer: opts.ReadBuffer, WriteBuffer: opts.WriteBuffer,
		IOTimeout: opts.IOTimeout, AttrTTL: cacheTTL, KeepSetIDs: opts.KeepSetIDs,
		Cluster: &c.cluster, Session: sessions, Master: c.rpc, Cache: c.cache, Queue: c.queue, Locks: c.locks,
		Chains: c.data, Chunks: c.chunks, Replicas: c.replicas,
		Accessed: func(attr Attr) { atimes.Note(attr.Inode, &attr) },
		Released: func(ino proto.InodeID) {
			if atimes.Unreported(ino) {
				sessions.ScheduleRelease()
			}
		},
		Background: c.background, Go: c.workers.Go, Logger: opts.Logger,
	})
}

// start opens the session and finds the root.
func (c *Client) start(ctx context.Context, master string) error {
	c.workers.Go(func() { c.sessions.Run(c.background, session.Handler{Leases: c.cache, Locks: c.locks}) })
	c.workers.Go(func() { c.queue.Run(c.background, c.sessions, c.cache, c.files) })
	c.workers.Go(c.recoverLoop)
	c.workers.Go(c.releaseLoop)
	c.workers.Go(c.files.CommitPeriodically)
	limited, cancel := context.WithTimeout(ctx, c.opts.DialTimeout)
	defer cancel()
	s, err := c.sessions.Await(limited, false)
	if err != nil {
		if ctx.Err() != nil {
			return wire.Interrupted(ctx, "connect to master")
		}
		return session.DialError(master, c.opts.DialTimeout, err)
	}
	if c.cluster.ClusterID, err = proto.ParseClusterID(s.Welcome().Cluster); err != nil {
		return err
	}
	c.cluster.chunkSize = int64(s.Welcome().ChunkSize)
	c.root = max(proto.InodeID(s.Welcome().Root), proto.RootInode)
	return c.enterSubfolder(limited)
}

func (c *Client) enterSubfolder(ctx context.Context) error {
	if clean(c.opts.Subfolder) == "/" {
		return nil
	}
	attr, err := c.Stat(ctx, c.opts.Subfolder)
	if proto.KindOf(err) == proto.NotFound {
		return proto.E(proto.NotFound, "open subfolder", c.opts.Subfolder, "the master has no folder of that name")
	}
	if err != nil {
		return err
	}
	if !attr.IsDir() {
		return proto.E(proto.NotDir, "open subfolder", c.opts.Subfolder, "")
	}
	c.root = attr.Inode
	return nil
}

// Close closes what is open, puts all that was written on stable storage and ends the session.
// It reports the first error of a file that had unwritten data.
func (c *Client) Close() error {
	if c.closed.Swap(true) {
		return proto.E(proto.BadHandle, "close client", "", "it is closed already")
	}
	failed := cmp.Or(c.files.CloseAll(), c.Sync(context.Background()))
	c.opts.Logger.Debug("directory prefetch", "counters", c.prefetch.Stats())
	c.reportLastReads()
	c.sessions.Goodbye()
	if err := c.end(); failed == nil {
		failed = err
	}
	return failed
}

// end stops everything that goes on in the background.
func (c *Client) end() error {
	c.stop()
	c.data.Close()
	c.workers.Wait()
	c.replicas.Close()
	if err := c.conn.Close(); err != nil {
		return &proto.Error{Kind: proto.IO, Op: "close connection to master", Err: err}
	}
	return nil
}

// Root is the inode of "/", or of Options.Subfolder.
func (c *Client) Root() proto.InodeID { return c.root }

// Cluster names the cluster.
func (c *Client) Cluster() proto.ClusterID { return c.cluster.ClusterID }

// ChunkSize of the cluster in bytes.
func (c *Client) ChunkSize() int64 { return c.cluster.chunkSize }
