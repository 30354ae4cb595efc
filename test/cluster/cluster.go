package cluster

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

// Options of a cluster; the zero value is three chunkservers, three replicas of
// each chunk, and the program's default for everything else.
type Options struct {
	Masters      int      // 1 if 0
	Chunkservers int      // 3 if 0; none if negative, and then Replicas is required
	Replicas     int      // 3, or the number of chunkservers if less, if 0
	MinReplicas  int      // 2, or Replicas if less, if 0
	ChunkSize    int64    // bytes; the program's default if 0
	Memory       bool     // stores on /dev/shm and not on the disk: for speed, not for durability
	Plain        bool     // under test/run, programs without the race detector: for tests of sheer volume
	DiskBytes    int64    // if not 0, each chunkserver has a file system of its own, of that size; needs root
	DiskType     string   // with DiskBytes, a type and mount options such as "xfs" or "btrfs,compress"; tmpfs if empty
	Network      *Network // if not nil, each server and mount is on a host of its own
	SharedHosts  bool     // with a Network, each master is on the host of the chunkserver with its number
	Site         string   // with a Network, if not empty, the one host of all servers; clusters can then share the Network
	Named        []string // with a Network, the programs that advertise host names
	Racks        int      // if not 0, chunkserver i has its name as --host and is in rack i % Racks
	Labels       []string // the chunkservers get these in turn
	Secure       bool     // secure even with DISTRIFS_TEST_SECURE=0; every process has an identity with its name
	Open         bool     // not secure
	MemoryCap    int64    // if not 0, each server and mount has a LimitedCgroup with so many bytes
	PipedLogs    bool     // they log to pipes, for Process.BlockLog
	MasterArgs   []string
	ChunkdArgs   []string

	// MountDisk, if not nil, creates each new server's data directory and mounts a filesystem there.
	// The cluster unmounts it at the end.
	MountDisk func(dir string)

	// Background is the pause between the commands of the background activity. With 0, it is that of
	// DISTRIFS_TEST_BACKGROUND, if any. A test that counts requests or waits turns it off with -1.
	Background time.Duration
}

// Cluster is a running cluster. The exported processes may be killed, stopped,
// paused and started at will.
type Cluster struct {
	Dir          string
	Master       *Process   // the first of Masters
	Masters      []*Process // including those that were removed from the group
	Chunkservers []*Process
	Mounts       []*Mount

	t     testing.TB
	last  *deferred
	o     Options
	disks []string // that are file systems of their own

	background *background // nil: there is no such activity

	lastMaster int // the number in the name of the newest
}

// deferred is a test whose cleanups wait until the cluster's processes have ended.
type deferred struct {
	testing.TB
	cleanups []func()
}

func (d *deferred) Cleanup(f func()) { d.cleanups = append(d.cleanups, f) }

func (d *deferred) run() {
	for _, f := range d.cleanups {
		defer f()
	}
}

// Start runs masters and chunkservers and returns when all of them answer.
func Start(t testing.TB, o Options) *Cluster {
	t.Helper()
	if o.Chunkservers == 0 {
		o.Chunkservers = 3
	}
	if o.Replicas == 0 {
		o.Replicas = min(3, o.Chunkservers)
	}
	if o.MinReplicas == 0 {
		o.MinReplicas = min(2, o.Replicas)
	}
	o.Plain = o.Plain || !raceByDefault(t)
	if (o.Plain || wantsPlain(t)) && os.Getenv(raceVariable) == "only" {
		t.Skip("runs without the race detector")
	}
	o.Secure = o.Secure || !o.Open && secureByDefault()
	c := &Cluster{Dir: folder(t, o.Memory), t: t, last: &deferred{TB: t}, o: o}
	t.Cleanup(c.last.run)
	t.Cleanup(c.cleanUp)
	if pause, on := backgroundPause(t, o); on {
		c.background = newBackground(c, pause)
	}

	args := []string{"--replicas", strconv.Itoa(o.Replicas), "--min-replicas", strconv.Itoa(o.MinReplicas)}
	if o.ChunkSize != 0 {
		args = append(args, "--chunk-size", strconv.FormatInt(o.ChunkSize, 10))
	}
	c.Master = c.newMaster("master", args...)
	if o.Secure {
		c.found()
	}
	c.Master.Launch()
	for len(c.Masters) < o.Masters {
		c.NewMaster().Launch()
	}
	if o.Masters > 1 {
		c.WaitMasters()
	}
	for range o.Chunkservers {
		c.AddChunkserver()
	}
	c.WaitAlive()
	if c.background != nil {
		c.background.start()
	}
	return c
}

// WithoutLeases tells whether clusters grant no leases, as with DISTRIFS_TEST_LEASES=off in the
// environment: mounts then see what others did up to a second late.
func WithoutLeases() bool { return os.Getenv("DISTRIFS_TEST_LEASES") == "off" }

// NeedsLeases skips a test of what only leases promise, where there are none.
func NeedsLeases(t testing.TB) {
	t.Helper()
	if WithoutLeases() {
		t.Skip("without leases other mounts are seen late, and files are cached from close to open")
	}
}

// Bare is a cluster without servers: it runs jobs, for tests that start the
// programs their own way.
func Bare(t testing.TB) *Cluster {
	t.Helper()
	return &Cluster{Dir: t.TempDir(), t: t}
}

// folder is where a cluster keeps everything, removed behind the test. Programs of
// other users reach the mounts in it.
func folder(t testing.TB, memory bool) string {
	if !memory || unix.Access("/dev/shm", unix.W_OK) != nil {
		dir := t.TempDir()
		if err := os.Chmod(filepath.Dir(dir), 0o755); err != nil {
			t.Fatal(err)
		}
		return dir
	}
	dir, err := os.MkdirTemp("/dev/shm", "distrifs-test-")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	if err := os.Chmod(dir, 0o755); err != nil {
		t.Fatal(err)
	}
	return dir
}

// AddChunkserver launches one more chunkserver, with an empty folder.
func (c *Cluster) AddChunkserver() *Process {
	c.t.Helper()
	name := fmt.Sprintf("chunkserver-%d", len(c.Chunkservers))
	host, port := name, 9420
	if i := len(c.Chunkservers); c.o.SharedHosts && i < c.o.Masters {
		host, port = c.Masters[i].Name, 9421
	}
	p := c.server(name, "distrifs-chunkd", host, port, append([]string{"--master", c.MasterList()}, c.o.ChunkdArgs...)...)
	if c.o.Racks != 0 {
		p.Args = append(p.Args, "--host", name, "--rack", fmt.Sprintf("rack-%d", len(c.Chunkservers)%c.o.Racks))
	} else if c.background != nil && c.o.Network == nil { // each shard needs a host
		p.Args = append([]string{"--host", name}, p.Args...)
	}
	if n := len(c.o.Labels); n > 0 {
		p.Args = append(p.Args, "--label", c.o.Labels[len(c.Chunkservers)%n])
	}
	if c.o.DiskType != "" {
		c.loopDisk(p.Dir, c.o.DiskBytes, c.o.DiskType)
	} else if c.o.DiskBytes != 0 {
		c.OwnDisk(p.Dir, c.o.DiskBytes)
	}
	c.enroll(name, auth.RoleChunkserver)
	c.Chunkservers = append(c.Chunkservers, p)
	p.Launch()
	return p
}

// server prepares a process. Host and port apply only with a Network.
func (c *Cluster) server(name, program, host string, port int, args ...string) *Process {
	c.t.Helper()
	p := c.process(name, program)
	p.Dir = filepath.Join(c.Dir, name)
	if !c.o.Secure {
		p.Env = []string{"DISTRIFS_SECURE=false"} // the programs of earlier releases would refuse the flag
	}
	if c.o.MountDisk != nil {
		c.o.MountDisk(p.Dir)
		c.disks = append(c.disks, p.Dir)
	}
	if c.o.Site != "" {
		host, port = c.o.Site, 9420+len(c.Masters)+len(c.Chunkservers)
	}
	if p.Host = c.o.Network.Host(c.t, host); p.Host != nil {
		p.Address = fmt.Sprintf("%s:%d", p.Host.Address, port)
	} else {
		p.Address = fmt.Sprintf("127.0.0.1:%d", FreePort(c.t))
	}
	p.Args = append([]string{"--dir", p.Dir, "--listen", p.Address}, args...)
	if p.Host != nil && slices.Contains(c.o.Named, program) {
		p.Address = fmt.Sprintf("%s:%d", nameOf(p.Host.Address), port)
		p.Args = append(p.Args, "--advertise", p.Address)
	}
	return p
}

func (c *Cluster) process(name, program string) *Process {
	path := Binary(c.t, program)
	if built := os.Getenv(binariesVariable); built != "" && c.o.Plain {
		path = filepath.Join(built, "plain", program)
	}
	p := &Process{Name: name, Log: filepath.Join(c.Dir, name+".log"), Credentials: c.credentialsDir(name), t: c.t, program: path, background: c.background}
	if c.o.MemoryCap != 0 {
		if p.cgroup = LimitedCgroup(c.last, c.o.MemoryCap); p.cgroup == "" {
			c.t.Fatal("cannot make a cgroup with a memory limit")
		}
	}
	if c.o.PipedLogs {
		p.pipeLog()
		c.last.Cleanup(p.piped.close)
	}
	return p
}

// Restart stops the servers that run, then starts masters and chunkservers, and
// waits until all answer.
func (c *Cluster) Restart() {
	c.t.Helper()
	c.Stop()
	for _, p := range slices.Concat(c.Masters, c.Chunkservers) {
		p.Launch()
	}
	c.WaitAlive()
}

// Stop stops the servers that run, chunkservers first.
func (c *Cluster) Stop() {
	c.t.Helper()
	for _, p := range slices.Concat(c.Chunkservers, c.Masters) {
		if p.Running() {
			p.Stop()
		}
	}
}

// Client connects a client in the test's own process; it is closed with the test.
func (c *Cluster) Client() *client.Client {
	c.t.Helper()
	return c.ClientWith(func(*client.Options) {})
}

// ClientWith is Client with other options.
func (c *Cluster) ClientWith(change func(*client.Options)) *client.Client {
	c.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), StartLimit)
	defer cancel()
	options := client.Options{Name: c.t.Name(), DialTimeout: StartLimit, Credentials: c.Credentials()}
	if c.o.Network != nil { // its addresses mean something else outside it
		options.Dial = c.operator().dial
		options.DialOptions = []grpc.DialOption{grpc.WithContextDialer(options.Dial)}
	}
	change(&options)
	cl, err := client.Dial(ctx, c.MasterList(), options)
	if err != nil {
		c.t.Fatal(err)
	}
	c.t.Cleanup(func() { cl.Close() })
	return cl
}

// Status is what the master says of the cluster. It is asked without a session, so
// that looking changes nothing.
func (c *Cluster) Status() (*pb.StatusReply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), StopLimit)
	defer cancel()
	conn, err := c.dialLeader(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return pb.NewMasterClient(conn).Status(ctx, &pb.StatusRequest{})
}

// operator is the host of those who look after the cluster; nil without a network.
func (c *Cluster) operator() *Host { return c.o.Network.Host(c.t, "operator") }

// WaitAlive waits until the master answers and exactly the chunkservers that run
// are alive for it.
func (c *Cluster) WaitAlive() {
	c.t.Helper()
	Until(c.t, StartLimit, "the chunkservers that run are alive for the master", func() error {
		for _, p := range slices.Concat(c.Masters, c.Chunkservers) {
			if !p.Running() && p.ExitCode() > 0 {
				c.t.Fatalf("%s ended with exit code %d: %s", p.Name, p.ExitCode(), p.Output())
			}
		}
		reply, err := c.Status()
		if err != nil {
			return err
		}
		alive := map[string]bool{}
		for _, node := range reply.Nodes {
			alive[node.Address] = node.Alive
		}
		for _, p := range c.Chunkservers {
			if alive[p.Address] != p.Running() {
				err = errors.Join(err, fmt.Errorf("%s runs: %v, alive for the master: %v", p.Name, p.Running(), alive[p.Address]))
			}
		}
		return err
	})
}

// WaitHealthy waits until every chunk has all its replicas.
func (c *Cluster) WaitHealthy(limit time.Duration) {
	c.t.Helper()
	c.background.settleReplicas()
	Until(c.t, limit, "no chunk lacks a replica", func() error {
		reply, err := c.Status()
		if err != nil {
			return err
		}
		if n := reply.Chunks; n.UnderReplicated != 0 || n.Missing != 0 || n.CorruptReplicas != 0 {
			return fmt.Errorf("%d chunks under-replicated, %d missing, %d replicas corrupt", n.UnderReplicated, n.Missing, n.CorruptReplicas)
		}
		return nil
	})
}

// ChunkFile is one replica on the disk of a chunkserver.
type ChunkFile struct {
	Path   string
	UUID   string
	Server *Process
}

// ChunkFiles lists the replicas of all chunkservers, running or not, by UUID.
// Unfinished and quarantined ones are left out.
func (c *Cluster) ChunkFiles() map[string][]ChunkFile {
	c.t.Helper()
	if c.background != nil {
		c.background.retireServer()
	}
	found := map[string][]ChunkFile{}
	for _, server := range c.Chunkservers {
		err := filepath.WalkDir(server.Dir, func(path string, d os.DirEntry, err error) error {
			if errors.Is(err, os.ErrNotExist) {
				return nil // removed meanwhile
			}
			if err != nil {
				return err
			}
			if d.IsDir() && d.Name() == "quarantine" {
				return filepath.SkipDir
			}
			if uuid, ok := strings.CutPrefix(d.Name(), "chunk-"); ok && d.Type().IsRegular() && !strings.Contains(uuid, ".") {
				found[uuid] = append(found[uuid], ChunkFile{Path: path, UUID: uuid, Server: server})
			}
			return nil
		})
		if err != nil {
			c.t.Fatal(err)
		}
	}
	return found
}

// cleanUp ends everything, mounts first, and prints the logs of a test that failed.
func (c *Cluster) cleanUp() {
	if c.background != nil {
		c.background.stop()
	}
	for _, m := range c.Mounts {
		m.cleanUp()
	}
	processes := slices.Concat(c.Chunkservers, c.background.spareProcesses(), c.Masters)
	for _, p := range processes {
		p.cleanUp()
	}
	c.removeDisks()
	for _, m := range c.Mounts {
		processes = append(processes, m.Process)
	}
	for _, p := range processes {
		if err := p.complaints(); err != nil {
			c.t.Error(err)
		}
	}
	if c.background != nil {
		c.background.judge(processes)
	}
	if c.t.Failed() {
		printLogs(c.t, processes)
	}
}
