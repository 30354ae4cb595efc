package operators

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/webpage"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const (
	markup  = `<img src=x onerror=alert(1)></script><b id=injected>&amp;`
	hostile = markup + "\x1b[2J\u202e"
)

var withPage = []string{"--http", "127.0.0.1:0"}

// tool runs distrifs and checks its exit status and output.
func tool(t *testing.T, c *cluster.Cluster, status int, want string, args ...string) string {
	t.Helper()
	command := fmt.Sprint("distrifs ", args)
	out := expect.Exit(t, command, c.Tool(args...), webLimit, status)
	if !strings.Contains(out, want) || strings.ContainsAny(out, "\x1b") {
		t.Errorf("%s: want %q and no escape sequence in:\n%s", command, want, out)
	}
	return out
}

func dial(t *testing.T, c *cluster.Cluster, name string) *client.Client {
	one, err := client.Dial(t.Context(), c.MasterList(), client.Options{Name: name, Credentials: c.Credentials()})
	expect.NoError(t, err)
	t.Cleanup(func() { one.Close() })
	return one
}

func write(t *testing.T, one *client.Client, name string, size int) {
	t.Helper()
	expect.NoError(t, one.OS(t.Context()).WriteFile(name, []byte(strings.Repeat("x", size)), 0o644))
}

// keepBusy writes and reads until stop is called.
func keepBusy(t *testing.T, one *client.Client) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		for files := one.OS(t.Context()); ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
			err := files.WriteFile("/busy", make([]byte, 64<<10), 0o644)
			if _, readErr := files.ReadFile("/busy"); errors.Join(err, readErr) != nil && ctx.Err() == nil {
				t.Error(errors.Join(err, readErr))
				return
			}
		}
	}()
	stop = func() { cancel(); <-done }
	t.Cleanup(stop)
	return stop
}

func (b *browser) checkNamesStayText() {
	b.t.Helper()
	if made := b.eval("$$('#injected, img[src=x], main script').length"); made != "0" {
		b.t.Errorf("names became %s elements", made)
	}
	if b.eval(`/[\x1b\u202e]/.test(document.body.textContent)`) != "false" {
		b.t.Error("the page has control characters")
	}
}

// checkDecidingColumns wants each row's deciding cell on the screen, on the line of the row's name.
func (b *browser) checkDecidingColumns() {
	b.t.Helper()
	hidden := b.eval(`'<' + $$('tr:has(td)').filter((row) => {
		const key = row.querySelector('.key')?.getBoundingClientRect(), name = row.firstChild.getBoundingClientRect();
		return !key || key.width === 0 || key.left < name.right || key.right > innerWidth || key.top !== name.top;
	}).map((row) => row.closest('[id]').id) + '>'`)
	if hidden != "<>" {
		b.t.Errorf("these tables hide their deciding column: %s", hidden)
	}
}

func TestPageFollowsAFailureAndItsRepair(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{
		Chunkservers: 4, ChunkSize: 1 << 20, Memory: true,
		Open: true, MasterArgs: append(withPage, "--repair-rate", "1MiB", "--backup-dir", t.TempDir()),
	})
	one := dial(t, c, hostile)
	write(t, one, "/data", 16<<20)
	stop := keepBusy(t, one)
	expect.NoError(t, one.OS(t.Context()).Mkdir("/projects", 0o755))
	write(t, one, "/projects/plan", 1<<20)
	tool(t, c, 0, "", "trash", "set", ":/projects", "--keep", "2h")
	tool(t, c, 0, "", "snapshot", "schedule", ":/projects", "--every", "1h", "--keep", "3")
	plan, err := one.OS(t.Context()).OpenFile("/projects/plan", os.O_RDWR, 0)
	expect.NoError(t, err)
	_, err = plan.File().SetLock(t.Context(), client.Lock{Mode: client.LockExclusive, Owner: 1, End: 99}, false)
	expect.NoError(t, err)

	b := newBrowser(t)
	b.open(strings.Fields(tool(t, c, 0, "needs no login", "web", "login"))[0])
	b.sees("h1", "Everything works, but")
	b.sees("#verdict", "The cluster is open")
	b.sees("#clients", strings.Fields(markup)[0]) // an open page has only the host
	b.until("/read [1-9].*written [1-9]/s.test($('#charts').innerText)", "true")
	b.sees("#clients", "Commit")
	b.sees("#masters", " ago")
	b.sees("#policies", "replicas 3")
	b.sees("#volumes", "keeps 2h")
	b.until("/volume \\d+\\s+1.0 MiB/.test($('#space').innerText)", "true")
	b.sees("#snapshots", "the schedule 1h")
	b.until("/snapshot \\d+\\s+volume \\d+/.test($('#snapshots').innerText)", "true")
	b.sees("#schedules", "active")
	b.sees("#locks", "holds a write lock")
	b.until("/[1-9][0-9.]* [KM]iB.s/.test($('#disk_load').innerText)", "true")
	if b.eval("document.body.textContent.includes('/projects')") != "false" {
		t.Error("an open page names a volume or a locked file")
	}
	b.checkNamesStayText()
	b.check("healthy")
	tool(t, c, 0, "OK: Everything works, but", "health")
	tool(t, c, 0, "onerror", "top")
	stop()

	// With two of four down, no chunk can get all its replicas, so this state lasts.
	c.Chunkservers[0].Kill()
	c.Chunkservers[1].Kill()
	b.sees("#verdict", "2 chunkservers are down")
	b.sees("h1", "too few replicas")
	b.sees("#hosts .critical .critical", "down")
	b.sees("#repair", "chunks copied")
	b.sees("#events", "chunkserver is dead")
	tool(t, c, 1, "Start each one again", "health")
	tool(t, c, 0, "chunkserver is dead", "events")
	b.check("degraded")

	c.Chunkservers[1].Launch()
	b.sees("h1", "Your data is available, but the cluster needs attention.")
	b.sees("#verdict", "1 chunkserver is down")
	b.sees("#repair", "Chunks copied under this leader")
	b.emulate(375, true)
	b.check("repaired-phone-dark")
	b.checkDecidingColumns()

	for _, p := range c.Chunkservers[1:] {
		p.Kill()
	}
	b.sees("h1", "Some data is unavailable.")
	tool(t, c, 2, `"code": "missing_chunks"`, "health", "--json")
	one.Close()
	c.Master.Kill()
	b.sees("h1", "This master does not answer.")
}

// On a busy machine the leadership may move at any time, so this follows links until it arrives.
func TestFollowerLinksToTheLeader(t *testing.T) {
	t.Parallel()
	b := newBrowser(t)
	c := cluster.Start(t, cluster.Options{Masters: 3, Chunkservers: 1, Memory: true, Open: true, MasterArgs: withPage})
	cluster.Until(t, webLimit, "a follower's page links to the leader", func() error {
		status, err := c.Status()
		for _, m := range status.GetMasters() {
			if m.Role == "follower" && m.WebAddress != "" {
				b.open("http://" + m.WebAddress)
				if b.sees("#verdict", "."); b.eval("$('#verdict a') && $('h1').innerText") == "This master is a follower." {
					return nil
				}
			}
		}
		return errors.Join(err, errors.New("none does"))
	})
	b.check("follower")
	b.until("($('#verdict a')?.click(), $('#masters')?.innerText)", "leader")
}

// large is a cluster of 1,000 chunkservers with 12 disks each, in racks.
type large struct{ name string }

func (large) Leader() *pb.MasterStatus { return nil }
func (large) IsOpen() bool             { return false }
func (large) Check(auth.Peer) error    { return nil }

func (l large) Status() (*pb.StatusReply, error) {
	s := &pb.StatusReply{
		Replicas: 3, MinReplicas: 2, Version: l.name, Files: 1e8, Chunks: &pb.ChunkStatus{Total: 2e8, UnderReplicated: 5e5},
		Repair:  &pb.RepairStatus{Waiting: 5e5, Active: 900, BytesLeft: 3e13, BytesPerSecond: 2e10, SecondsLeft: 1500},
		Masters: []*pb.MasterStatus{{Address: l.name, Role: "leader", Reachable: true}, {Address: "m2:9420", Role: "follower"}},
	}
	for i := range 1000 {
		n := &pb.NodeStatus{Node: uint32(i + 1), Address: fmt.Sprintf("node%d:9421", i+1), Host: fmt.Sprint("node", i+1), Alive: i%400 != 77, Rack: fmt.Sprint("rack", i/40), Chunks: 6e5}
		for disk := range 12 {
			d := &pb.DiskStatus{Path: fmt.Sprint("/data/", disk), TotalBytes: 16 << 40, FreeBytes: uint64(3+i*7%9) << 40}
			if i == 500 && disk == 3 {
				d.Path, d.Fault = l.name+strings.Repeat("/long", 100), l.name
			}
			n.Disks, n.TotalBytes, n.FreeBytes = append(n.Disks, d), n.TotalBytes+d.TotalBytes, n.FreeBytes+d.FreeBytes
		}
		s.Nodes, s.TotalBytes, s.FreeBytes = append(s.Nodes, n), s.TotalBytes+n.TotalBytes, s.FreeBytes+n.FreeBytes
		s.Sessions = append(s.Sessions, &pb.SessionStatus{Session: uint64(i), Client: l.name})
	}
	s.Usable = &pb.UsableSpace{TotalBytes: s.TotalBytes / 3, FreeBytes: s.FreeBytes / 3}
	s.Masters[0].Backup = &pb.BackupStatus{Dir: l.name, File: l.name, AgeSeconds: 1500}
	s.Policies = &pb.PolicyStatus{InUse: []*pb.PolicyInUse{
		{Policy: &pb.Policy{Replicas: 3, MinReplicas: 2}, Paths: []string{"/"}, Chunks: 2e8, Usable: s.Usable},
		{Policy: &pb.Policy{Replicas: 2, MinReplicas: 1, Label: "ssd"}, Paths: []string{l.name}, Usable: &pb.UsableSpace{}},
	}}
	s.Nodes[999].Rack, s.Nodes[999].Address = l.name, l.name
	return s, nil
}

func (l large) Inventory() (webpage.Inventory, error) {
	return webpage.Inventory{
		Volumes: []webpage.Volume{{Path: l.name, Files: 1e8, Bytes: 1 << 50}}, AllVolumes: 5000,
		Snapshots: []webpage.Snapshot{{Volume: l.name, Name: l.name, Age: time.Hour}},
		Schedules: []*pb.SnapshotSchedule{{Path: l.name, EverySeconds: 3600, Keep: 24, Fault: l.name}},
	}, nil
}

func (l large) Locks() (*pb.ListLocksReply, error) {
	return &pb.ListLocksReply{Locks: []*pb.ListedLock{{Client: l.name, Waiting: true, Lock: &pb.Lock{Inode: 1 << 40}}}}, nil
}

func (l large) Activity() (webpage.Activity, error) {
	waves := func(step time.Duration, length int) webpage.History {
		h := webpage.History{Step: step, Length: length}
		for i := range length {
			wave := 2 + math.Sin(float64(i)/9)
			h.Loads = append(h.Loads, &pb.Load{Operations: 9e3 * wave, ReadBytes: 8e9 * wave, WrittenBytes: 9e9 / wave, MedianSeconds: 2e-4, P99Seconds: 2e-3 * wave})
		}
		return h
	}
	a := webpage.Activity{Recent: waves(2*time.Second, 151), Day: waves(5*time.Minute, 289)}
	a.Latest = &pb.ActivityReply{Load: a.Recent.Loads[150], Events: []*pb.Event{{Level: "error", Message: l.name, Detail: l.name, Count: 2}}}
	for i := range 1000 {
		disk := &pb.ChunkserverLoad_Disk{Path: "/data/0", Load: &pb.StorageLoad{Requests: 90, MeanSeconds: 0.002}}
		if i == 500 {
			disk.Path, disk.Load = l.name, &pb.StorageLoad{MeanSeconds: 9}
		}
		a.Latest.Chunkservers = append(a.Latest.Chunkservers, &pb.ChunkserverLoad{Node: uint32(i + 1), Address: fmt.Sprintf("node%d:9421", i+1), Disks: []*pb.ChunkserverLoad_Disk{disk}})
	}
	return a, nil
}

func TestPageOfAThousandChunkservers(t *testing.T) {
	t.Parallel()
	page := webpage.New(large{hostile}, &webpage.Logins{})
	server := httptest.NewServer(page)
	t.Cleanup(server.Close)
	b := newBrowser(t)
	b.emulate(1200, true)
	b.open(server.URL + "/#code=" + page.NewCode(auth.Peer{ID: 1, Role: auth.RoleAdmin}))
	b.until("$$('.tiles button').length + ' hosts in ' + $$('.rack').length", "1000 hosts in 26")
	b.sees(".host", "node78")
	b.sees("#hosts", markup)
	b.sees("#clients", markup)
	b.sees("#facts", "25 min ago")
	b.sees("#policies .critical", markup)
	b.sees("#volumes", "4,999 more")
	b.sees("#snapshots", markup)
	b.sees("#schedules .warning", markup)
	b.sees("#locks .warning", markup)
	b.sees("#disk_load tr:nth-child(2)", markup)
	b.checkNamesStayText()
	if b.eval("$$('*').length < 4000 && performance.getEntriesByType('resource').every((r) => r.name.startsWith(origin) && r.transferSize < 50000)") != "true" {
		t.Error("the page is too large, or loads something from elsewhere")
	}
	b.check("large-dark")
	b.eval("$('#day').click()")
	b.until("decodeURIComponent($('#charts img').src).includes('24 h')", "true")
	b.eval("$('.tiles button[value=node9]').click()")
	b.until("'<' + $$('.host h3').map((h) => h.innerText) + '>'", "<node9>")
	b.emulate(375, false)
	b.check("large-phone")
	b.checkDecidingColumns()
}
