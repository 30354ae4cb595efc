package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxMasters = 5
	auditEvery = 2 * time.Second
)

// group is the masters as their operator knows them.
type group struct {
	all  []*member     // every machine that can run a master
	turn chan struct{} // held while a directory or the membership is being changed

	mu      sync.Mutex
	wanted  []*member // replaced, never modified
	serving *member   // the last to begin a term
	elected map[uint64]string
}

// member is a machine for a master.
type member struct {
	*machine
	joins     atomic.Bool // it is started with Join
	mayRetire atomic.Bool // it has been removed or rolled back
	retired   atomic.Bool
	removed   atomic.Bool                 // so its identity is revoked
	admitted  atomic.Pointer[time.Time]   // when its present disk was first opened; nil: not yet
	clock     atomic.Pointer[masterClock] // of its latest process
	ahead     atomic.Int64                // the error of its next process's wall clock
}

// masterClock is what a pause stops.
type masterClock struct {
	ahead   time.Duration
	ticker  atomic.Pointer[time.Ticker]
	period  atomic.Int64
	stopped atomic.Pointer[time.Time]
}

func (c *masterClock) now() time.Time {
	if at := c.stopped.Load(); at != nil {
		return at.Add(c.ahead)
	}
	return time.Now().Add(c.ahead)
}

func (c *masterClock) NewTicker(period time.Duration) *time.Ticker {
	ticker := time.NewTicker(period)
	c.period.Store(int64(period))
	c.ticker.Store(ticker)
	return ticker
}

// stopTicks keeps the present process from sending heartbeats and from noticing timeouts.
func (m *member) stopTicks() (resume func()) {
	c := m.clock.Load()
	ticker := c.ticker.Load()
	if ticker == nil {
		return func() {}
	}
	ticker.Stop()
	return func() { ticker.Reset(time.Duration(c.period.Load())) }
}

// stopClock stops the clock that measures the silence of peers, which jumps ahead when it resumes.
// The clock of the leader's lease runs on.
func (m *member) stopClock() (resume func()) {
	c := m.clock.Load()
	c.stopped.Store(new(time.Now()))
	return func() { c.stopped.Store(nil) }
}

func (c *cluster) newGroup() *group {
	g := &group{all: []*member{c.newMember("master")}, turn: make(chan struct{}, 1), elected: map[uint64]string{}}
	g.wanted, g.serving = g.all[:1:1], g.all[0]
	for len(g.all) < maxMasters {
		g.all = append(g.all, c.newMember(fmt.Sprint("master", len(g.all)+1)))
	}
	return g
}

func (c *cluster) newMember(name string) *member {
	m := &member{}
	m.clock.Store(&masterClock{})
	m.machine = c.machine(name, func(_ *machine, p *process) (server, error) { return c.openMaster(m, p) })
	return m
}

func (c *cluster) openMaster(m *member, p *process) (server, error) {
	clock := &masterClock{ahead: time.Duration(m.ahead.Load())}
	m.clock.Store(clock)
	cfg := meta.Config{
		Dir: "/master", FS: m.view(p), Dial: p.dial, Logger: c.observe(m, p), LeaseTime: leaseTime,
		ChunkSize: cmp.Or(c.chunkBytes, chunkSize), Replicas: replicas, MinReplicas: minReplicas, CheckpointEvery: c.checkpointEvery,
		SegmentBytes: c.segmentBytes, RetainBytes: c.retainBytes, AuditEvery: auditEvery,
		Now: clock.now, RaftClock: clock, CredentialsSearch: m.search, CertificateLifetime: c.lifetime,
		InitialFeatureLevel: c.level,
	}
	if m.joins.Load() {
		cfg.Advertise, cfg.Join = address(m.name), c.group.addresses(m)
	}
	master, err := meta.Open(context.Background(), cfg)
	judge := func(err error) error {
		retired := errors.Is(err, meta.ErrRemoved) || errors.As(err, new(*wal.Retired))
		switch {
		case p.dead.Load():
		case retired && m.mayRetire.Load():
			m.retired.Store(true)
		case retired || proto.KindOf(err) == proto.Damaged || proto.KindOf(err) == proto.WrongCluster:
			c.history.violate(fmt.Errorf("%s has given up: %w", m.name, err))
		}
		return err
	}
	if err != nil {
		return nil, judge(err)
	}
	if !p.dead.Load() {
		m.admitted.CompareAndSwap(nil, new(time.Now()))
	}
	return judgedMaster{master, judge}, nil
}

// judgedMaster has the reason for its exit checked.
type judgedMaster struct {
	*meta.Master
	judge func(error) error
}

func (m judgedMaster) Serve(l net.Listener) error { return m.judge(m.Master.Serve(l)) }

func (g *group) members() []*member {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.wanted
}

// leader is the member that served last. It may have been deposed since.
func (g *group) leader() *member {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.serving
}

func (g *group) has(endpoint string) bool {
	return slices.ContainsFunc(g.all, func(m *member) bool { return m.name == endpoint })
}

// addresses lists the members, without the given one if there is one.
func (g *group) addresses(except *member) string {
	var list []string
	for _, m := range without(g.members(), except) {
		list = append(list, address(m.name))
	}
	return strings.Join(list, ",")
}

func (g *group) takeTurn() (done func()) {
	g.turn <- struct{}{}
	return func() { <-g.turn }
}

// add starts a master that is down on an empty disk, with Join.
func (g *group) add(m *member) {
	g.mu.Lock()
	g.wanted = append(without(g.wanted, m), m)
	g.mu.Unlock()
	m.joins.Store(true)
	m.mayRetire.Store(false)
	m.retired.Store(false)
	m.admitted.Store(nil)
	m.wipeDisk()
	m.start()
}

func (g *group) drop(m *member) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.wanted = without(g.wanted, m)
}

// check returns what keeps the leader's list from being that of a whole and healthy group.
func (g *group) check(list []*pb.MasterStatus) error {
	wanted, leaders := g.members(), 0
	for _, s := range list {
		known := slices.ContainsFunc(wanted, func(m *member) bool {
			at := m.admitted.Load() // what was heard earlier came from the member that it replaces
			return address(m.name) == s.Address && at != nil && int64(s.LastHeardMs) <= time.Since(*at).Milliseconds()
		})
		if !known || s.Role == "learner" || !s.Reachable || s.Fault != "" || s.Lag > 16 {
			return fmt.Errorf("unhealthy: %v", s)
		}
		if s.Role == "leader" {
			leaders++
		}
	}
	if len(list) != len(wanted) || leaders != 1 {
		return fmt.Errorf("want %v with one leader, got %v", namesOf(wanted), list)
	}
	return nil
}

func without(members []*member, some ...*member) []*member {
	return slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return slices.Contains(some, m) })
}

func namesOf(members []*member) (names []string) {
	for _, m := range members {
		names = append(names, m.name)
	}
	return names
}

func machinesOf(members []*member) (machines []*machine) {
	for _, m := range members {
		machines = append(machines, m.machine)
	}
	return machines
}

// dialOptions are those of a tool that has no session.
func (c *cluster) dialOptions(host string) []grpc.DialOption {
	return c.dialOptionsAs(c.keys.tools, host)
}

// dialOptionsAs takes nil for no credentials.
func (c *cluster) dialOptionsAs(as *auth.Source, host string) []grpc.DialOption {
	p, transport := &process{host: host, network: c.network}, grpc.WithTransportCredentials(insecure.NewCredentials())
	if as != nil {
		transport = as.DialOption()
	}
	return []grpc.DialOption{
		grpc.WithContextDialer(p.dial), transport,
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Dial, MinConnectTimeout: 2 * time.Second}),
	}
}

// administer repeats an operator's command until it succeeds or the time is up.
func (c *cluster) administer(limit time.Duration, command func(context.Context, *leader.Conn) error) error {
	return c.administerAs(c.keys.tools, limit, command)
}

func (c *cluster) administerAs(as *auth.Source, limit time.Duration, command func(context.Context, *leader.Conn) error) error {
	conn, err := leader.Dial(c.group.addresses(nil), c.dialOptionsAs(as, "admin")...)
	if err != nil {
		return err
	}
	defer conn.Close()
	delays := backoff.Policy{Min: 50 * time.Millisecond, Max: time.Second}.Start()
	for began := time.Now(); ; time.Sleep(delays.Next()) {
		ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
		err := command(ctx, conn)
		if cancel(); err == nil || time.Since(began) > limit {
			return err
		}
	}
}

// awaitMasters waits until the group is whole and healthy.
func (c *cluster) awaitMasters() error {
	err := c.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		reply, err := pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
		if err != nil {
			return proto.FromStatus(err)
		}
		return c.group.check(reply.Masters)
	})
	if err != nil {
		return fmt.Errorf("the masters do not heal: %w", err)
	}
	for _, m := range c.group.all {
		m.joins.Store(m.joins.Load() && c.keepJoin)
	}
	return nil
}

// compareStates waits for an audit of the final state. A member whose hash differs shows a fault.
func (c *cluster) compareStates() error {
	if len(c.group.members()) == 1 {
		return nil
	}
	time.Sleep(auditEvery + 4*longest)
	return c.awaitMasters()
}
