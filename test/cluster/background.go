package cluster

import (
	"context"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// backgroundVariable runs every cluster amid background activity. Its value is the pause between two
// commands of an activity, such as 100ms.
const backgroundVariable = "DISTRIFS_TEST_BACKGROUND"

// backgroundPause returns false if the cluster is to be left alone.
func backgroundPause(t testing.TB, o Options) (time.Duration, bool) {
	value := os.Getenv(backgroundVariable)
	if o.Background != 0 || value == "" {
		return o.Background, o.Background > 0
	}
	pause, err := time.ParseDuration(value)
	if err != nil || pause <= 0 {
		t.Fatalf("%s=%q: want the pause between two commands, such as 100ms", backgroundVariable, value)
	}
	return pause, true
}

// background runs the commands of an administrator beside a test. None of them is a fault, so no
// program may notice them. Until the test causes a fault of its own, each must also succeed.
type background struct {
	c       *Cluster
	pause   time.Duration
	tool    string
	masters string // those that the cluster began with

	ctx     context.Context
	cancel  context.CancelFunc
	running sync.WaitGroup

	spares

	mu       sync.Mutex
	done     map[string]int // by activity
	failures []string
	faulty   bool // the test has stopped or harmed something, so commands may fail
	lossy    bool // in a way that can lose data
}

func newBackground(c *Cluster, pause time.Duration) *background {
	b := &background{c: c, pause: pause, tool: c.process("tool", "distrifs").program, done: map[string]int{}}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	b.faulty = c.o.Network != nil || c.o.DiskBytes != 0 // their faults bypass the processes
	b.lossy = b.faulty
	return b
}

// start returns when the quota and the trash are on, and the first snapshot is taken.
func (b *background) start() {
	c := b.c
	b.addSpares()
	b.masters = c.MasterList()
	c.Tool("quota", "set", ":/", "--bytes", "1P", "--inodes", "1G", "--total", "1P").Must()
	c.Tool("trash", "set", ":/", "--keep", "1m", "--max", "64M").Must()
	c.Tool("snapshot", "create", ":/", snapshotName(0)).Must()
	b.repeat(b.ctx, b.snapshots)
	b.repeat(b.ctx, b.clones, b.backups, b.quotas)
	if c.o.Network == nil {
		b.repeat(b.ctx, b.mirrorTo(Start(c.t, Options{Chunkservers: 1, Memory: c.o.Memory, Plain: true, Open: true, Background: -1})))
	}
	c.t.Cleanup(b.stop) // before the mirror's target ends
	if len(c.Masters) > 1 && c.o.Network == nil || b.spareMaster != nil {
		b.stopTransfers = b.repeat(b.ctx, b.transfers())
	}
	if b.spareServer != nil {
		b.stopMoves = b.repeat(b.ctx, b.conversions, b.rebalancing)
	}
}

// An activity is repeated with the numbers 1, 2, and so on. Its commands wait for the context only
// between them, because one that is killed may keep a volume locked.
type activity func(ctx context.Context, n int)

// repeat runs activities in turn. stop returns when the current command has ended.
func (b *background) repeat(ctx context.Context, activities ...activity) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	b.running.Go(func() {
		defer close(ended)
		for n := 1; ctx.Err() == nil; n++ {
			for _, run := range activities {
				run(ctx, n)
			}
		}
	})
	return func() { cancel(); <-ended }
}

// rest pauses for a multiple of the configured time, and reports whether to go on.
func (b *background) rest(ctx context.Context, times time.Duration) bool {
	select {
	case <-time.After(times * b.pause):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}

// run pauses, runs distrifs and reports whether it succeeded. Only the end of the test kills it.
func (b *background) run(ctx context.Context, args ...string) bool {
	if !b.rest(ctx, 1) {
		return false
	}
	cmd := exec.CommandContext(b.ctx, b.tool, args...)
	cmd.Env = environment("DISTRIFS_MASTER=" + b.masters)
	cmd.Env = b.c.jobEnvironment(cmd)
	var out []byte
	err := b.c.operator().do(func() (err error) {
		out, err = cmd.CombinedOutput()
		return err
	})
	if err != nil {
		b.fail(fmt.Sprintf("distrifs %s: %v: %s", strings.Join(args, " "), err, lastLines(string(out), 3)))
	}
	return err == nil
}

func (b *background) fail(what string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.ctx.Err() == nil && !b.faulty {
		b.failures = append(b.failures, what)
	}
}

func (b *background) count(activity string, succeeded bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if succeeded {
		b.done[activity]++
	}
}

// BackgroundDone returns how often each background activity has succeeded, or nil if there is none.
func (c *Cluster) BackgroundDone() map[string]int {
	b := c.background
	if b == nil {
		return nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.done)
}

// settleReplicas ends the changes of policy if they add replicas, and waits until the last has taken
// effect. Until then, chunks lack a replica every few seconds.
func (b *background) settleReplicas() {
	if b != nil && b.stopMoves != nil && b.c.o.Replicas == 1 {
		b.stopMoves()
		b.transferring.Lock() // each leader starts its repairs anew
		defer b.transferring.Unlock()
		b.c.WaitPolicy(JobLimit, "/")
	}
}

// disturb precedes a signal that a test sends to a process.
func (b *background) disturb(p *Process, sig syscall.Signal) {
	if b == nil || b.ctx.Err() != nil || p == b.spareMaster || p == b.spareServer {
		return
	}
	faulty, lossy := true, sig != syscall.SIGTERM
	switch filepath.Base(p.program) {
	case "distrifs-master":
		b.retireMaster()
		lossy = sig == syscall.SIGSTOP // sessions may expire
	case "distrifs-chunkd":
		b.retireServer()
		lossy = true // the others may be too few
	default:
		p.stopRestarts()
		faulty = lossy
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.faulty, b.lossy = b.faulty || faulty, b.lossy || lossy
}

func (b *background) stop() {
	b.cancel()
	b.running.Wait()
}

// lossWords are in the log lines that report a loss, or an error that a program may have ignored.
var lossWords = []string{" lost", "write failed", "failed with EIO", "could not be synced", "is corrupt", "wrong content"}

// judge fails the test for a command that has failed, and for a loss in any log.
func (b *background) judge(processes []*Process) {
	t := b.c.t
	t.Logf("background activity: %v", b.done)
	for _, failure := range b.failures[:min(len(b.failures), shownErrors)] {
		t.Errorf("in the background: %s", failure)
	}
	for _, p := range processes {
		for line := range strings.Lines(errorLines(p.Output())) {
			if !b.lossy && slices.ContainsFunc(lossWords, func(word string) bool { return strings.Contains(line, word) }) {
				t.Errorf("%s reports a loss: %s", p.Name, line)
				break
			}
		}
	}
}
