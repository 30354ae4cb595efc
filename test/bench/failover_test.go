package bench

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	failoverFiles  = flag.Int("failover.files", 1_000_000, "files in the cluster")
	failoverRounds = flag.Int("failover.rounds", 20, "failovers of each kind")
)

// failoverSpan is how long the loop is watched before a failover, and after it has resumed.
const failoverSpan = time.Second

func init() { cluster.Register("create-write-fsync", createLoop) }

// createLoop creates, writes and syncs small files in a new directory until the stop file exists.
// It prints a line at every hundredth file, and finally its longest call and that call's name.
func createLoop(args []string) error {
	if err := os.Mkdir(args[0], 0o755); err != nil {
		return err
	}
	var most time.Duration
	var which string
	timed := func(name string, call func() error) error {
		began := time.Now()
		err := call()
		if took := time.Since(began); took > most {
			most, which = took, name
		}
		return err
	}
	data := make([]byte, 4096)
	for i := 0; ; i++ {
		if _, err := os.Lstat(args[1]); err == nil {
			fmt.Println(int64(most), which)
			return nil
		}
		var f *os.File
		if err := timed("create", func() (err error) { f, err = os.Create(filepath.Join(args[0], strconv.Itoa(i))); return err }); err != nil {
			return err
		}
		if err := errors.Join(timed("write", func() error { _, err := f.Write(data); return err }), timed("fsync", f.Sync), timed("close", f.Close)); err != nil {
			return err
		}
		if i%100 == 0 {
			fmt.Println()
		}
		time.Sleep(time.Millisecond) // bounds the space used
	}
}

// loop is a running createLoop.
type loop struct {
	*cluster.Job
	stop string
}

func startLoop(b *testing.B, c *cluster.Cluster, m *cluster.Mount) loop {
	stop := filepath.Join(b.TempDir(), "stop")
	l := loop{c.Job("create-write-fsync", filepath.Join(m.Path, fmt.Sprint("loop-", time.Now().UnixNano())), stop), stop}
	l.progress(b)
	return l
}

// progress waits for at least a hundred more files.
func (l loop) progress(b *testing.B) {
	goal := len(l.Output()) + 2
	cluster.Until(b, workLimit, "the loop progresses", func() error {
		if len(l.Output()) < goal {
			return errors.New("it waits")
		}
		return nil
	})
}

// finish returns the longest call.
func (l loop) finish(b *testing.B) (took time.Duration, call string) {
	expect.NoError(b, os.WriteFile(l.stop, nil, 0o644))
	if _, err := fmt.Sscan(strings.TrimSpace(l.Must()), &took, &call); err != nil {
		b.Fatal(err)
	}
	return took, call
}

// BenchmarkFailover measures the longest call that a create-write-fsync loop on a mount sees while
// the leader of three masters is replaced. "calm" is the same without a failover. In the last two
// cases, another mount that runs the same loop is killed with the leader, or before the transfer.
func BenchmarkFailover(b *testing.B) {
	c := cluster.Start(b, cluster.Options{Masters: 3, Memory: true})
	began := time.Now()
	makeFiles(b, c, *failoverFiles)
	fmt.Printf("made %d files in %.1f s\n", *failoverFiles, time.Since(began).Seconds())
	m, doomed := c.Mount(), c.NewMount()

	measure := func(name string, withMount bool, f cluster.Failover) {
		b.Run(name, func(b *testing.B) {
			var all []time.Duration
			var calls []string
			for b.Loop() {
				for range *failoverRounds {
					c.WaitMasters()
					var victim loop
					if withMount {
						doomed.Launch()
						doomed.WaitReady()
						victim = startLoop(b, c, doomed)
					}
					l := startLoop(b, c, m)
					time.Sleep(failoverSpan)
					leader := c.Leader()
					if withMount {
						doomed.Kill()
						victim.Kill()
					}
					undo := f.Strike(c, leader)
					l.progress(b)
					time.Sleep(failoverSpan)
					took, call := l.finish(b)
					all, calls = append(all, took), append(calls, fmt.Sprintf("%d %s", took.Milliseconds(), call))
					undo()
				}
			}
			b.Logf("longest call of each round, in ms: %s", strings.Join(calls, ", "))
			slices.Sort(all)
			b.ReportMetric(0, "ns/op")
			b.ReportMetric((all[(len(all)-1)/2]+all[len(all)/2]).Seconds()*1000/2, "median-ms")
			b.ReportMetric(all[len(all)-1].Seconds()*1000, "worst-ms")
		})
	}
	measure("calm", false, cluster.Failover{Strike: func(*cluster.Cluster, *cluster.Process) func() { return func() {} }})
	measure("leader_killed", false, cluster.KillLeader)
	measure("leader_silent", false, cluster.Failover{Strike: func(c *cluster.Cluster, p *cluster.Process) func() {
		resume, over := cluster.PauseLeader.Strike(c, p), time.After(5*time.Second) // the masters would learn to wait out less
		return func() { <-over; resume() }
	}})
	measure("transfer", false, cluster.TransferLeader)
	measure("mount_dies_with_leader", true, cluster.KillLeader)
	measure("transfer_with_dead_mount", true, cluster.TransferLeader)
}
