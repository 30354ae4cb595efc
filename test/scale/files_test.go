package scale

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/cputime"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	fileCount   = flag.Int("scale.files", 3_000_000, "files at the larger size")
	serverCount = flag.Int("scale.chunkservers", 100, "simulated chunkservers")
	idleTime    = flag.Duration("scale.idle", 30*time.Second, "how long the idle leader is watched; the default covers a round of block reports")
	profiling   = flag.Bool("scale.pprof", false, "the masters serve profiles, at the addresses that are printed")
)

var (
	failoverPause  = row{name: "The pause when the leader is killed", unit: "s", target: 1}
	failoverReady  = row{name: "Until the new leader has repaired and deleted a chunk", unit: "s", target: 15}
	serverRepair   = row{name: "The repair of one lost chunkserver", unit: "s", target: 120}
	statusTime     = row{name: "`distrifs status`", unit: "s", target: 0.2}
	healthTime     = row{name: "`distrifs health`", unit: "s", target: 0.2}
	checkpointCall = row{name: "The longest call during a checkpoint", unit: "s", target: 0.25}
	fsckCall       = row{name: "The longest call during `fsck`", unit: "s", target: 0.25}
	joinCall       = row{name: "The longest call during a new master's join", unit: "s", target: 0.25}
	peakMemory     = row{name: "The highest peak memory of a master, for each file", unit: "B", target: 200, perItem: true}
	idleLoad       = row{name: "The idle leader's use of one core", unit: "%"}
	featureCall    = row{name: "The longest call during the first quota and snapshot", unit: "s"}
	startTime      = row{name: "A master's start", unit: "s"}
	fsckTime       = row{name: "`fsck`", unit: "s"}
	joinTime       = row{name: "A new master's join", unit: "s"}

	fileRows = []row{
		failoverPause, failoverReady, serverRepair, statusTime, healthTime, checkpointCall, fsckCall, joinCall, peakMemory,
		idleLoad, featureCall, startTime, fsckTime, joinTime,
	}
)

// BenchmarkFiles measures what the number of files costs the masters.
func BenchmarkFiles(b *testing.B) {
	if *fileCount < 20*filesPerSet || *serverCount <= replicas {
		b.Fatalf("FILES must be at least %d, and CHUNKSERVERS at least %d", 20*filesPerSet, replicas+1)
	}
	compare(b, "files", *fileCount, fileRows, func(b *testing.B, results *column) {
		measureFiles(b, results, *serverCount, *idleTime)
	})
}

func TestFiles(t *testing.T) {
	results := newColumn(t, 2*filesPerSet)
	measureFiles(t, results, 7, 100*time.Millisecond)
	for _, r := range fileRows {
		if _, ok := results.values[r]; !ok {
			t.Errorf("%s: no result", r.name)
		}
	}
}

// filesRun is a cluster on its way through the measurements.
type filesRun struct {
	*cluster.Cluster
	t       testing.TB
	results *column
	layout  layout
	farm    *farm
	admin   *client.Client
	user    *client.Client // its calls are timed
	trashed int            // the files below this number are in the trash
	peak    int            // the most bytes that any master has had
	began   time.Time
}

func measureFiles(t testing.TB, results *column, servers int, idle time.Duration) {
	r := &filesRun{t: t, results: results, layout: layout{results.size, servers}, began: time.Now()}
	r.setUp()
	r.useFeatures()
	r.checkpoint()
	r.failOver()
	r.join()
	r.fsck()
	r.rest(idle)
	r.repair()
	for _, p := range r.Others(nil) {
		r.notePeak(p)
	}
	results.record(peakMemory, float64(r.peak)/float64(r.layout.files), nil)
	for _, c := range []*client.Client{r.user, r.admin} {
		expect.NoError(t, c.Close())
	}
	for _, p := range r.Others(nil) {
		p.Kill() // a stop would write a checkpoint
	}
}

// say shows the progress of a benchmark, which takes minutes, and the CPU time that each process has
// used so far.
func (r *filesRun) say(format string, args ...any) {
	line := fmt.Sprintf("%6.1f s  %-52s CPU: benchmark %.1f s", time.Since(r.began).Seconds(), fmt.Sprintf(format, args...), cputime.Process().Seconds())
	for _, p := range r.Others(nil) {
		line += fmt.Sprintf(", %s %.1f s", p.Name, p.ProcessorTime().Seconds())
	}
	if _, ok := r.t.(*testing.B); ok {
		fmt.Println(line)
	} else {
		r.t.Log(line)
	}
}

// await repeats a probe until it succeeds, or the limit of a step has passed.
func await(probe func() error) error {
	for deadline := time.Now().Add(*stepLimit); ; {
		began := time.Now()
		if err := probe(); err == nil {
			return nil
		} else if began.After(deadline) {
			return fmt.Errorf("timed out after %v: %w", *stepLimit, err)
		}
		cluster.Pace(began)
	}
}

func (r *filesRun) status() (*pb.StatusReply, error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), *stepLimit)
	defer cancel()
	return r.admin.Status(ctx)
}

func (r *filesRun) awaitStatus(check func(*pb.StatusReply) error) error {
	return await(func() error {
		time.Sleep(time.Duration(r.layout.files) * 10) // asking must not be a load of its own: 0.3 s at 30 million
		status, err := r.status()
		if err != nil {
			return err
		}
		return check(status)
	})
}

// grouped checks that the running masters are the voters, and up to date.
func (r *filesRun) grouped(status *pb.StatusReply) error {
	const caughtUp = 100 // log records
	unready := func(m *pb.MasterStatus) bool {
		return !m.Reachable || m.Role == "learner" || m.Fault != "" || m.Lag > caughtUp
	}
	return unless(len(status.Masters) == len(r.Others(nil)) && !slices.ContainsFunc(status.Masters, unready), "the masters are %v", status.Masters)
}

// settled checks that all chunkservers have reported, and that no replica is lacking.
func settled(status *pb.StatusReply) error {
	reporting := slices.ContainsFunc(status.Nodes, func(n *pb.NodeStatus) bool { return n.Awaited || n.Alive && n.Reporting })
	return errors.Join(unless(!reporting && !status.SafeMode, "chunkservers are still reporting"),
		unless(status.Chunks.UnderReplicated+status.Chunks.Missing == 0, "the chunks are %v", status.Chunks))
}

func (r *filesRun) tool(args ...string) error {
	output, err := r.Tool(args...).Wait(*stepLimit)
	return unless(err == nil, "distrifs %s: %v\n%s", strings.Join(args, " "), err, output)
}

func (r *filesRun) launch(master *cluster.Process) {
	if *profiling {
		address := fmt.Sprint("127.0.0.1:", cluster.FreePort(r.t))
		master.Args = append(master.Args, "--http", address, "--pprof")
		r.say("%s: http://%s/debug/pprof/", master.Name, address)
	}
	master.Launch()
}

// remote makes a client use TCP and TLS, as on another host.
func remote(o *client.Options) { o.NoShortCircuit = true }

// setUp makes an empty cluster, adds the files to its stopped master, and has two others join that.
func (r *filesRun) setUp() {
	r.Cluster = cluster.Start(r.t, cluster.Options{Chunkservers: -1, Replicas: replicas, Secure: true, Background: -1})
	r.farm = startFarm(r.t, r.Cluster, r.layout.servers)
	expect.NoError(r.t, r.tool("volume", "create", ":"+volume))
	r.Master.Stop()
	r.say("making %d files", r.layout.files)
	if output, err := r.Job("populate", r.Master.Dir, strconv.Itoa(r.layout.files)).Wait(2 * *stepLimit); err != nil {
		r.t.Fatalf("%v\n%s", err, output)
	}
	r.farm.reset(r.layout)

	r.say("starting the first master")
	// No command asks for a checkpoint. So the master that is to be killed takes them often: every 30 s
	// at 30 million files.
	every := max(time.Duration(r.layout.files)*time.Microsecond, 200*time.Millisecond)
	r.Master.Args = append(r.Master.Args, "--checkpoint-every", every.String())
	began := time.Now()
	r.launch(r.Master)
	r.admin = r.ClientWith(remote)
	r.results.record(startTime, time.Since(began).Seconds(), nil)
	r.say("adding two masters")
	for range 2 {
		r.launch(r.NewMaster())
	}
	expect.NoError(r.t, r.awaitStatus(func(status *pb.StatusReply) error {
		return errors.Join(r.grouped(status), settled(status),
			unless(status.Files == uint64(r.layout.files) && status.Chunks.Committed == status.Files, "%d files have %v", status.Files, status.Chunks))
	}))
	r.user = r.ClientWith(remote)
}

// longestCall runs a step while a client looks up random files and changes their modes.
func (r *filesRun) longestCall(step func() error) (seconds float64, err error) {
	ctx, cancel := context.WithTimeout(r.t.Context(), 2**stepLimit)
	defer cancel()
	var longest time.Duration
	var failed error
	timed := func(call func() error) {
		began := time.Now()
		failed = errors.Join(failed, call())
		longest = max(longest, time.Since(began))
	}
	round := func() {
		var attr client.Attr
		name := r.layout.path(r.trashed + rand.IntN(r.layout.files-1-r.trashed))
		timed(func() (err error) { attr, err = r.user.Stat(ctx, name); return err })
		timed(func() error {
			_, err := r.user.SetAttr(ctx, client.Cred{UID: attr.UID}, attr.Inode, client.SetAttr{Mode: new(attr.Mode&0o777 ^ 0o004)})
			return errors.Join(err, unless(attr.Size == fileSize, "%s has %d bytes", name, attr.Size))
		})
	}
	done := make(chan struct{})
	var caller sync.WaitGroup
	caller.Go(func() {
		for last := false; !last && failed == nil; round() {
			select {
			case <-done:
				last = true
			case <-time.After(10 * time.Millisecond):
			}
		}
	})
	func() {
		defer caller.Wait() // also if the step ends the test
		defer close(done)
		err = step()
	}()
	return longest.Seconds(), errors.Join(err, failed)
}

// useFeatures gives the volume a quota, the trash and a snapshot, and removes one file in a thousand.
func (r *filesRun) useFeatures() {
	r.say("adding a quota, the trash and a snapshot")
	sets := max(1, r.layout.files/1000/filesPerSet)
	r.trashed = sets * filesPerSet
	longest, err := r.longestCall(func() error {
		return errors.Join(r.tool("quota", "set", ":"+volume, "--bytes", "1P", "--inodes", strconv.Itoa(2*r.layout.files)),
			r.tool("trash", "set", ":"+volume, "--keep", "24h"), r.tool("snapshot", "create", ":"+volume, "first"))
	})
	r.results.record(featureCall, longest, err)
	for set := range sets {
		expect.NoError(r.t, r.admin.RemoveTree(r.t.Context(), r.layout.set(set*filesPerSet), nil))
	}
	_, err = r.admin.Stat(r.t.Context(), volume+"/.snapshots/first"+strings.TrimPrefix(r.layout.path(0), volume))
	expect.NoError(r.t, err)
	expect.Contains(r.t, "trash list", r.Tool("trash", "list", ":"+volume).Must(), "set-000")
}

// checkpoint covers one of the leader from its start to its end.
func (r *filesRun) checkpoint() {
	r.say("waiting for a checkpoint")
	if r.Leader() != r.Master {
		expect.NoError(r.t, r.tool("masters", "transfer", r.Master.Address), r.awaitStatus(settled))
	}
	longest, err := r.longestCall(func() error {
		before, err := r.status()
		if err != nil {
			return err
		}
		return r.awaitStatus(func(now *pb.StatusReply) error {
			return unless(now.Address == r.Master.Address && now.CheckpointIndex > before.LogIndex,
				"the leader %s has a checkpoint of record %d", now.Address, now.CheckpointIndex)
		})
	})
	r.results.record(checkpointCall, longest, err)
}

// failOver kills the leader. At that moment a replica vanishes unreported, and a file is removed.
func (r *filesRun) failOver() {
	r.say("killing the leader")
	damaged, freed := r.layout.files/2, r.layout.chunk(r.layout.files-1)
	r.notePeak(r.Master)
	var ready time.Duration
	var unready error
	longest, err := r.longestCall(func() error {
		if leader := r.Leader(); leader != r.Master {
			return fmt.Errorf("the leadership has moved to %s", leader.Name)
		}
		began := time.Now()
		r.Master.Kill()
		id := r.layout.chunk(damaged)
		lose := func(proto.Version) (proto.Version, error) { return 0, nil }
		if err := errors.Join(r.farm.servers[r.layout.chain(damaged)[0]].update(id, lose), r.admin.Remove(r.t.Context(), looseFile)); err != nil {
			return err
		}
		unready = await(func() error {
			return errors.Join(unless(r.farm.holders(id) == replicas, "chunk %v is not repaired", id),
				unless(r.farm.holders(freed) == 0, "chunk %v is not deleted", freed))
		})
		ready = time.Since(began)
		return nil
	})
	r.results.record(failoverPause, longest, err)
	r.results.record(failoverReady, ready.Seconds(), errors.Join(err, unready))
	expect.NoError(r.t, err, r.awaitStatus(settled))
}

// join replaces the killed master by an empty one at its address, which all chunkservers keep dialing.
func (r *filesRun) join() {
	r.say("adding a master")
	expect.NoError(r.t, r.tool("masters", "remove", r.Master.Address), os.RemoveAll(r.Master.Dir))
	r.Reenroll(r.Master)
	master, began := r.Master, time.Now()
	master.Args = []string{"--dir", master.Dir, "--listen", master.Address, "--join", r.Others(nil)[0].Address}
	longest, err := r.longestCall(func() error {
		r.launch(master)
		return r.awaitStatus(r.grouped)
	})
	r.results.record(joinCall, longest, err)
	r.results.record(joinTime, time.Since(began).Seconds(), err)
}

func (r *filesRun) fsck() {
	r.say("running fsck")
	began := time.Now()
	longest, err := r.longestCall(func() error {
		ctx, cancel := context.WithTimeout(r.t.Context(), *stepLimit)
		defer cancel()
		var finding *pb.FsckFinding
		summary, err := r.admin.Fsck(ctx, false, func(f *pb.FsckFinding) { finding = f })
		if err != nil {
			return err
		}
		return errors.Join(unless(finding == nil, "fsck finds %v", finding),
			unless(summary.Files == uint64(r.layout.files-1-r.trashed) && summary.Chunks == uint64(r.layout.files-1), "fsck has seen %v", summary))
	})
	r.results.record(fsckCall, longest, err)
	r.results.record(fsckTime, time.Since(began).Seconds(), err)
}

// rest watches the idle leader, while a client holds reserved inodes as a mount does. Then it times
// the commands, each as the slowest of three runs.
func (r *filesRun) rest(idle time.Duration) {
	r.say("idling")
	holder := r.ClientWith(func(o *client.Options) { remote(o); o.NamesBehind = true })
	for i := range 3 {
		expect.NoError(r.t, holder.OS(r.t.Context()).WriteFile(fmt.Sprint("/empty-", i), nil, 0o644))
	}
	leader := r.Leader()
	before, began := leader.ProcessorTime(), time.Now()
	time.Sleep(idle)
	r.results.record(idleLoad, 100*(leader.ProcessorTime()-before).Seconds()/time.Since(began).Seconds(), nil)
	expect.NoError(r.t, holder.Close())
	r.say("running status and health")

	for command, result := range map[string]row{"status": statusTime, "health": healthTime} {
		var slowest time.Duration
		var failed error
		for range 3 {
			began := time.Now()
			failed = errors.Join(failed, r.tool(command)) // health fails unless it says OK
			slowest = max(slowest, time.Since(began))
		}
		r.results.record(result, slowest.Seconds(), failed)
	}
}

// repair loses a chunkserver. The time ends with the last copy; the checks follow.
func (r *filesRun) repair() {
	r.say("losing a chunkserver")
	before, began := r.farm.copies.Load(), time.Now()
	lost := int64(r.farm.lose(0))
	var took time.Duration
	err := await(func() error {
		if copied := r.farm.copies.Load() - before; copied < lost {
			return fmt.Errorf("%d of %d replicas are copied", copied, lost)
		}
		took = time.Since(began)
		return r.farm.verify(r.layout.chunk(r.layout.files - 2))
	})
	if err == nil {
		r.say("%d replicas are copied", lost)
		err = r.awaitStatus(settled)
	}
	r.results.record(serverRepair, took.Seconds(), err)
}

// notePeak reads the most resident memory that a master has had.
func (r *filesRun) notePeak(master *cluster.Process) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", master.Pid()))
	expect.NoError(r.t, err)
	_, rest, _ := strings.Cut(string(status), "VmHWM:")
	var kib int
	_, err = fmt.Sscan(rest, &kib)
	expect.NoError(r.t, err)
	r.say("%s has had at most %d MiB", master.Name, kib>>10)
	r.peak = max(r.peak, kib<<10)
}
