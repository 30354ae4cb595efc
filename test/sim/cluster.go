package sim

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

const (
	chunkSize    = 1 << 20
	replicas     = 3
	minReplicas  = 2
	chunkServers = 5
	leaseTime    = 10 * time.Second
)

// cluster is all machines, and what happened to them.
type cluster struct {
	shape
	seed    uint64
	random  *rand.Rand // of faults
	network *network
	history *history
	log     *slog.Logger

	namesBehind bool // clients answer changes of names before they are durable

	keys    keyring
	group   *group
	master  *machine // the one that has created the cluster
	holder  *holder  // nil outside simulate
	archive *archive // nil in most runs
	chunks  []*machine
	mounts  []*mount
	ghosts  sync.WaitGroup // clients that lost their power

	background *background // nil outside simulate
	reserved   reservations

	snapshots       []*snapshot // one episode at a time changes it
	snapshotsOfRoot bool        // rather than of a directory that no other fault uses

	names       atomic.Int32  // see uniqueName
	logFull     atomic.Bool   // the master may refuse changes with ENOSPC
	mayRefuse   atomic.Int32  // other faults during which it may
	masterSwaps atomic.Int32  // odd while a master runs from a stale directory
	masterHolds chan struct{} // see holdTrueMaster
	flipped     atomic.Bool   // a bit of a replica
}

// shape is the configuration that varies between seeds.
type shape struct {
	security
	chunkservers    [chunkServers]string // endpoints
	openChunks      int                  // few, so that chunk files are opened again
	checkpointEvery time.Duration
	level           proto.FeatureLevel // 0: the highest
	chunkBytes      uint64             // 0: chunkSize, which the workers assume
	diskCaches      bool               // the mounts have them
	racks           bool               // chunkservers state racks and labels, and simulate makes an archive
	twoDisks        bool               // chunkservers have a second directory, which is drained; only in simulate

	masters      int   // at the start of simulate
	segmentBytes int64 // small, so that the log has several files
	retainBytes  int64 // small, so that a member that lags needs a snapshot
	keepJoin     bool  // members are restarted with the Join that they first had
}

var layouts = [][chunkServers]string{
	{"chunk1", "chunk2", "chunk3", "chunk4", "chunk5"},
	{"chunk1", "chunk1:9001", "chunk2", "chunk3", "chunk4"},
	{"chunk1", "chunk1:9001", "chunk2", "chunk2:9001", "chunk3"},
	{"chunk1", "chunk2", "chunk3", "chunk3:9001", "chunk3:9002"},
}

func randomShape(seed uint64) shape {
	random := rand.New(rand.NewPCG(seed, 2))
	s := shape{
		chunkservers: oneOf(random, layouts...), openChunks: oneOf(random, 0, 4), checkpointEvery: oneOf(random, 0, 7*time.Second),
		masters: oneOf(random, 1, 1, 3, 3, 3, 5), segmentBytes: oneOf[int64](random, 16<<10, 16<<10, 64<<10, 64<<10, 256<<10, 256<<10, 256<<10, 0),
		retainBytes: oneOf[int64](random, 1, 4<<10, 32<<10, 0), keepJoin: random.IntN(4) == 0,
	}
	s.racks = s.hosts() > replicas && coin(random)
	s.diskCaches = coin(random)
	return s
}

// newCluster starts a cluster with default settings and one chunkserver per host.
func newCluster(seed uint64, log *slog.Logger) *cluster {
	return shape{chunkservers: layouts[0]}.start(seed, log)
}

func (s shape) start(seed uint64, log *slog.Logger) *cluster {
	c := &cluster{shape: s, seed: seed, random: rand.New(rand.NewPCG(seed, 1)), network: newNetwork(seed), history: newHistory(), log: log}
	c.masterHolds = make(chan struct{}, masterUsers)
	c.group = c.newGroup()
	c.master = c.group.all[0].machine
	c.keys.stopped = make(chan struct{})
	var err error
	if s.credentials != "" {
		err = c.prepareCredentials()
	}
	c.master.start()
	if err == nil && c.keys.secured.Load() {
		err = c.joinMachines()
	}
	if err != nil {
		c.history.violate(fmt.Errorf("set up credentials: %w", err))
	}
	for _, name := range s.chunkservers {
		m := c.machine(name, c.openChunkServer)
		if c.chunks = append(c.chunks, m); s.twoDisks {
			m.limits.device = uint64(len(c.chunks))
		}
		m.start()
	}
	return c
}

func (c *cluster) machine(name string, open func(*machine, *process) (server, error)) *machine {
	return &machine{name: name, search: c.searchPath(name), network: c.network, open: open, note: c.history.note, disk: disk.NewMem(), downs: 1}
}

func (c *cluster) openChunkServer(m *machine, p *process) (server, error) {
	return chunk.Open(chunk.Config{
		Dirs: c.dataDirs(), Master: c.group.addresses(nil), FS: m.view(p), Dial: p.dial, Boot: m.bootName(),
		Logger: slog.New(indexWatcher{c.log.Handler(), c.history}).With("on", m.name), Together: 2, OpenChunks: c.openChunks, IndexAfter: indexAfter,
		CredentialsSearch: m.search, Site: c.site(m.name),
	})
}

// stop ends everything in order.
func (c *cluster) stop() (errs []error) {
	close(c.keys.stopped)
	c.keys.renewers.Wait()
	for _, m := range c.mounts {
		if m.lost {
			continue
		}
		if err := m.close(); err != nil {
			errs = append(errs, fmt.Errorf("close %s: %w", m.process.host, err))
		}
	}
	for _, m := range slices.Concat(c.chunks, machinesOf(c.group.all)) {
		if err := m.stop(); err != nil {
			errs = append(errs, fmt.Errorf("stop %s: %w", m.name, err))
		}
	}
	c.ghosts.Wait()
	return errs
}

// mount is a client on a host of its own.
type mount struct {
	process *process
	client  *client.Client
	files   map[string]*client.File
	lost    bool // its power
}

// uniqueName names a host or file that a fault needs for itself.
func (c *cluster) uniqueName(prefix string) string { return fmt.Sprint(prefix, c.names.Add(1)) }

// mount adds a client that stays until the cluster stops.
func (c *cluster) mount() (*mount, error) {
	m, err := c.dial(context.Background(), fmt.Sprintf("client%d", len(c.mounts)+1), client.DefaultIOTimeout)
	if err == nil {
		c.mounts = append(c.mounts, m)
	}
	return m, err
}

// visitor starts a client that belongs to one fault, which closes it. Like a hard mount it
// outwaits every fault, but a hang still ends in an error.
func (c *cluster) visitor(role string) (m *mount, err error) {
	err = c.admitted(func() (*mount, error) {
		m, err = c.dial(context.Background(), c.uniqueName(role), healTime)
		return m, err
	})
	return m, err
}

// admitted repeats dial until its client has a session with the true master.
func (c *cluster) admitted(dial func() (*mount, error)) error {
	for ; ; time.Sleep(time.Second) {
		swaps := c.masterSwaps.Load()
		if swaps%2 == 1 {
			continue
		}
		secured := c.keys.secured.Load()
		m, err := dial()
		if !secured && proto.KindOf(err) == proto.Unauthenticated {
			continue // it started before its machine had joined
		}
		if err != nil || c.masterSwaps.Load() == swaps {
			return err
		}
		_ = m.close() // a client that a stale master has welcomed must mount again
	}
}

// dial starts a client with the options of distrifs-mount.
func (c *cluster) dial(ctx context.Context, host string, timeout time.Duration) (*mount, error) {
	p := &process{host: host, network: c.network}
	opts := c.clientOptions(p, timeout)
	if c.diskCaches {
		opts = cacheOn(disk.NewMem(), p, opts)
	}
	connection, err := client.Dial(ctx, c.group.addresses(nil), opts)
	if err != nil {
		p.kill()
		return nil, err
	}
	return &mount{process: p, client: connection, files: map[string]*client.File{}}, nil
}

func (c *cluster) clientOptions(p *process, timeout time.Duration) client.Options {
	host := p.host
	return client.Options{
		Name: host, Cred: root, Logger: c.log.With("on", host), DialTimeout: timeout, IOTimeout: timeout,
		PermissionsChecked: true, KeepSetIDs: true, Atime: client.RelAtime, NamesBehind: c.namesBehind,
		Credentials: c.clientCredentials(host), Dial: p.dial,
		DialOptions: []grpc.DialOption{
			grpc.WithContextDialer(p.dial), grpc.WithChainUnaryInterceptor(c.history.countSharing), grpc.WithChainStreamInterceptor(c.watchCalls(host)),
		},
	}
}

func (m *mount) close() error {
	err := m.client.Close()
	m.process.kill()
	return err
}
