package scale

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var clientCount = flag.Int("scale.clients", 1000, "SDK clients at the larger size")

var (
	idleClients    = row{name: "The leader's use of one core while they are idle", unit: "%", target: 10}
	replaceCached  = newTimedRows("Replacing a file that all have cached and open", 1)
	clientFailover = newTimedRows("From killing the leader until all have synced a write", 3)
	clientSnapshot = newTimedRows("A snapshot while all have buffered writes", 2)

	clientRows = []row{
		idleClients, replaceCached.elapsed, clientSnapshot.elapsed, clientFailover.elapsed,
		replaceCached.total, clientSnapshot.total, clientFailover.total,
	}
)

const (
	sharedFile = "/shared/settings"
	idlePool   = 16 // reserved files that an idle client keeps
	// untimedAtOnce is how many clients work at once outside the measurements. A server takes only so
	// many handshakes at a time from one address.
	untimedAtOnce = 64
)

// BenchmarkClients measures what the number of clients costs.
func BenchmarkClients(b *testing.B) {
	if *clientCount < 10 {
		b.Fatal("CLIENTS must be at least 10")
	}
	compare(b, "clients", *clientCount, clientRows, func(b *testing.B, results *column) {
		r := startClients(b, results)
		r.settle()
		r.measure(*idleTime)
	})
}

func TestClients(t *testing.T) {
	cluster.NeedsLeases(t)
	results := newColumn(t, 5)
	startClients(t, results).measure(100 * time.Millisecond)
	if len(results.values) != len(clientRows) {
		t.Errorf("results: %v", results.values)
	}
}

// member is a client that has the shared file cached and open, a file of its own open for writing,
// and reserved inodes like a mount.
type member struct {
	*client.Client
	dir         string
	own, shared *client.File
	written     string // to own
}

func (m *member) start(ctx context.Context) (err error) {
	if err := m.MkdirAll(ctx, m.dir, 0o755); err != nil {
		return err
	}
	for i := range 3 {
		if err := m.OS(ctx).WriteFile(fmt.Sprint(m.dir, "/empty-", i), nil, 0o644); err != nil {
			return err
		}
	}
	if m.own, err = m.Create(ctx, m.dir+"/log"); err != nil {
		return err
	}
	return errors.Join(m.append(ctx, m.dir), m.own.Sync(ctx))
}

func (m *member) close() error {
	if m.Client == nil {
		return nil
	}
	return m.Close()
}

func (m *member) append(ctx context.Context, line string) error {
	n, err := m.own.WriteAtContext(ctx, []byte(line+"\n"), int64(len(m.written)))
	m.written += (line + "\n")[:n]
	return err
}

// reopen opens the shared file again, and requires its contents.
func (m *member) reopen(ctx context.Context, want string) (err error) {
	if m.shared != nil {
		if err := m.shared.Close(); err != nil {
			return err
		}
	}
	if m.shared, err = m.Open(ctx, sharedFile); err != nil {
		return err
	}
	got, err := io.ReadAll(m.shared)
	return errors.Join(err, unless(string(got) == want, "the client of %s reads %q, not %q", m.dir, got, want))
}

// clientsRun is a cluster with many clients in this process.
type clientsRun struct {
	*cluster.Cluster
	t       testing.TB
	results *column
	admin   *client.Client
	members []*member
}

func startClients(t testing.TB, results *column) *clientsRun {
	r := &clientsRun{t: t, results: results, Cluster: cluster.Start(t, cluster.Options{Masters: 3, Secure: true, Background: -1})}
	r.setUp()
	return r
}

func (r *clientsRun) measure(idle time.Duration) {
	r.idle(idle)
	r.replace()
	r.snapshot()
	r.failOver()
}

// each runs a step for every member, for so many at once.
func (r *clientsRun) each(atOnce int, step func(context.Context, *member) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), *stepLimit)
	defer cancel()
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(atOnce)
	for _, m := range r.members {
		group.Go(func() error { return step(ctx, m) })
	}
	return group.Wait()
}

func (r *clientsRun) setUp() {
	ctx := r.t.Context()
	r.admin = r.ClientWith(remote)
	expect.NoError(r.t, errors.Join(r.admin.MkdirAll(ctx, "/shared", 0o755), r.admin.MkdirAll(ctx, "/own", 0o755)))
	expect.NoError(r.t, r.admin.OS(ctx).WriteFile(sharedFile, []byte("old"), 0o644))
	for i := range r.results.size {
		r.members = append(r.members, &member{dir: fmt.Sprint("/own/", i)})
	}
	r.t.Cleanup(func() { _ = r.each(untimedAtOnce, func(_ context.Context, m *member) error { return m.close() }) })
	options := client.Options{Credentials: r.Credentials(), DialTimeout: cluster.StartLimit, NamesBehind: true, NoShortCircuit: true}
	_, err := costOf(r.t, r.Cluster, "start", func() error {
		return r.each(untimedAtOnce, func(ctx context.Context, m *member) (err error) {
			if m.Client, err = client.Dial(ctx, r.MasterList(), options); err != nil {
				return err
			}
			return errors.Join(m.start(ctx), m.reopen(ctx, "old"))
		})
	})
	expect.NoError(r.t, err)
}

// settle waits until the clients have given back the reserved files that they do not use, and the log
// has come to rest.
func (r *clientsRun) settle() {
	var last uint64
	cluster.Until(r.t, *stepLimit, "the clients are idle", func() error {
		time.Sleep(2 * time.Second)
		status, err := r.Status()
		reserved, before := status.GetChunks().GetAssigned(), last
		last = status.GetLogIndex()
		return errors.Join(err, unless(reserved <= uint64(idlePool*len(r.members)), "%d files are reserved", reserved), unless(last == before, "the log grows"))
	})
}

func (r *clientsRun) idle(span time.Duration) {
	leader := r.Leader()
	c, _ := costOf(r.t, r.Cluster, "idle", func() error { time.Sleep(span); return nil })
	status, err := r.Status()
	clients := len(r.members)
	r.results.record(idleClients, 100*c.each[leader].Seconds()/c.elapsed.Seconds(), errors.Join(err,
		unless(r.Leader() == leader, "the leader has changed"),
		unless(len(status.GetSessions()) > clients && status.GetLeases() > uint64(2*clients), "%d sessions with %d leases", len(status.GetSessions()), status.GetLeases())))
}

func (r *clientsRun) replace() {
	ctx := r.t.Context()
	expect.NoError(r.t, r.admin.MkdirAll(ctx, "/staging", 0o755))
	expect.NoError(r.t, r.admin.OS(ctx).WriteFile("/staging/settings", []byte("new"), 0o644))
	expect.NoError(r.t, r.each(untimedAtOnce, func(ctx context.Context, m *member) error { return m.reopen(ctx, "old") }))
	c, err := costOf(r.t, r.Cluster, "replace", func() error { return r.admin.RenamePath(ctx, "/staging/settings", sharedFile) })
	replaceCached.record(r.results, c, errors.Join(err, r.each(untimedAtOnce, func(ctx context.Context, m *member) error {
		old := make([]byte, len("old"))
		_, err := m.shared.ReadAtContext(ctx, old, 0)
		return errors.Join(err, unless(string(old) == "old", "the open file reads %q", old), m.reopen(ctx, "new"))
	})))
}

func (r *clientsRun) snapshot() {
	r.work("synced")
	expect.NoError(r.t, r.each(untimedAtOnce, func(ctx context.Context, m *member) error { return m.append(ctx, "before the snapshot") }))
	c, err := costOf(r.t, r.Cluster, "snapshot", func() error {
		_, err := r.admin.CreateSnapshot(r.t.Context(), "/", "all", nil)
		return err
	})
	clientSnapshot.record(r.results, c, errors.Join(err, r.verify("/.snapshots/all")))
}

func (r *clientsRun) failOver() {
	r.work("before the failover")
	leader := r.Leader()
	c, err := costOf(r.t, r.Cluster, "failover", func() error {
		leader.Kill()
		return r.each(len(r.members), func(ctx context.Context, m *member) error {
			_, err := m.StatFS(ctx) // only a leader answers that
			return errors.Join(err, m.append(ctx, "after the failover"), m.own.Sync(ctx))
		})
	})
	clientFailover.record(r.results, c, errors.Join(err, r.verify("")))
}

// work has every member sync a write. Its connection to a chunkserver may have been closed as idle.
func (r *clientsRun) work(line string) {
	expect.NoError(r.t, r.each(untimedAtOnce, func(ctx context.Context, m *member) error {
		return errors.Join(m.append(ctx, line), m.own.Sync(ctx))
	}))
}

// verify requires all that the members have written below a root, and that they have kept their sessions.
func (r *clientsRun) verify(root string) error {
	return r.each(untimedAtOnce, func(ctx context.Context, m *member) error {
		path := root + m.dir + "/log"
		got, err := r.admin.OS(ctx).ReadFile(path)
		return errors.Join(err, unless(string(got) == m.written, "%s has %q, not %q", path, got, m.written),
			unless(m.Stats().SessionsExpired == 0, "the client of %s has lost its session", m.dir))
	})
}
