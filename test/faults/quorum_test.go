package faults

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

// Requests wait in the socket of a paused leader. When it resumes, they are the first thing it sees.
func TestResumedLeaderAnswersNothingStale(t *testing.T) {
	testsize.Timers(t)
	cluster.WithRaceDetector(t)
	t.Parallel()
	c := cluster.Start(t, group("--lease-time", "3s"))
	var old *cluster.Process
	var pinned *client.Client
	cluster.Until(t, cluster.StartLimit, "a client that reaches only the leader connects", func() (err error) {
		old = c.Leader()
		address := old.Address
		pinned, err = client.Dial(t.Context(), address, client.Options{
			Credentials: c.Credentials(),
			NoLeases:    true, IOTimeout: 2 * time.Second, DialTimeout: 2 * time.Second,
			DialOptions: []grpc.DialOption{grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
				if to != address {
					return nil, errors.New("unreachable")
				}
				return new(net.Dialer).DialContext(ctx, "tcp", to)
			})},
		})
		return err
	})
	defer pinned.Close()
	old.Pause()
	c.Leader(old)
	c.Tool("mkdir", ":/new").Must()

	const calls = 8
	results := make(chan error, calls)
	for range calls {
		go func() {
			_, err := pinned.Stat(t.Context(), "/new")
			results <- err
		}()
	}
	time.Sleep(200 * time.Millisecond) // only makes it likely that the requests are queued
	old.Resume()
	for range calls {
		if err := <-results; proto.KindOf(err) == proto.NotFound {
			t.Errorf("the former leader denies a directory that its successor has made: %v", err)
		}
	}
	c.WaitMasters()
}

func TestPartitionedLeaderAnswersNothingStale(t *testing.T) {
	testsize.Timers(t)
	cluster.WithRaceDetector(t)
	cluster.NeedsLeases(t)
	t.Parallel()
	o := group("--lease-time", "3s")
	o.Network = newNetwork(t)
	c := cluster.Start(t, o)
	majority, minority := c.Mount(), c.Mount("--io-timeout", "2s")
	c.Shell(majority.Path, "echo old >file && sync file .")
	c.Shell(minority.Path, "grep -q old file && test ! -e new")

	// The minority keeps its chunkservers, so only the masters can stop it.
	old := c.Leader()
	across := func(rule func(testing.TB, *cluster.Host, *cluster.Host)) {
		for _, p := range c.Others(old) {
			for _, h := range []*cluster.Host{old.Host, minority.Host} {
				rule(t, h, p.Host)
				rule(t, p.Host, h)
			}
		}
	}
	across(o.Network.Cut)
	c.Shell(majority.Path, "echo new >new && ln new next && mv next file && sync file .")
	for _, job := range []*cluster.Job{
		c.Command("/", "cat", minority.Path+"/file"), c.Command("/", "stat", minority.Path+"/new"), c.Command("/", "mkdir", minority.Path+"/refused"),
	} {
		if out, err := job.Wait(cluster.StopLimit); err == nil || strings.Contains(out, "No such file") {
			t.Errorf("the minority answered: %v: %s", err, out)
		}
	}
	across(o.Network.Mend)
	c.WaitMasters()
	cluster.Until(t, cluster.StartLimit, "the minority's mount is back", func() error {
		out, err := c.Command("/", "cat", minority.Path+"/file").Wait(cluster.StopLimit)
		if err == nil && out != "new\n" {
			t.Fatalf("it reads %q", out)
		}
		return err
	})
	c.Shell(majority.Path, "test ! -e refused")
}

func TestMinorityRefusesAndSaysWhy(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	c := cluster.Start(t, group())
	m := c.Mount()
	load := c.Load(m)
	load.Progress()
	lost := c.Others(c.Leader())
	for _, p := range lost {
		p.Kill()
	}
	await(t, c, "NO LEADER: no quorum: 1 of 3", "masters", "list")
	for _, job := range []*cluster.Job{c.Tool("status"), c.Tool("mkdir", ":/refused")} {
		out, err := job.Wait(cluster.StopLimit)
		if err == nil || strings.Count(out, "\n") != 1 || !strings.Contains(out, "no quorum") || !strings.Contains(out, lost[0].Address) {
			t.Errorf("without a quorum: %v: %s", err, out)
		}
	}
	lost[0].Launch()
	load.Verify()
	c.Shell(m.Path, "test ! -e refused")
	finish(t, c, load)
}

func TestOneLiveMemberInTheListIsEnough(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	o := group()
	o.Plain = false // this short test takes the race detector through a transfer and a failover
	c := cluster.Start(t, o)
	followers := c.Others(c.Leader())
	known, dead := followers[0], followers[1]
	dead.Kill()
	list := dead.Address + "," + known.Address
	for _, p := range c.Chunkservers {
		p.Stop()
		p.Args[slices.Index(p.Args, "--master")+1] = known.Address
		p.Launch()
	}
	c.WaitAlive()
	m := c.NewMount()
	m.Args[len(m.Args)-2] = list
	m.Launch()
	m.WaitReady()
	c.Tool("mkdir", list+":/made").Must()
	load := c.Load(m)
	load.Progress()

	// They have learned the other addresses, so they need the one they were given no longer.
	dead.Launch()
	c.WaitMasters()
	c.Tool("masters", "transfer", known.Address).Must()
	known.Kill()
	load.Verify()
	c.WaitAlive()
	finish(t, c, load)
}
