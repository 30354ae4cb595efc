package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto/pb"
)

// caughtUp is the most records that a member may lack for WaitMasters. Under load it is never 0.
const caughtUp = 500

// NewMaster prepares a master that joins the earlier ones, and leaves it to the test to Launch it.
func (c *Cluster) NewMaster() *Process {
	c.t.Helper()
	c.lastMaster = max(c.lastMaster+1, len(c.Masters)) // a removed master's identity keeps its name
	name := fmt.Sprint("master-", c.lastMaster)
	c.enroll(name, auth.RoleMaster)
	return c.newMaster(name, "--join", c.MasterList())
}

func (c *Cluster) newMaster(name string, args ...string) *Process {
	p := c.server(name, "distrifs-master", name, 9420, append(args, c.masterArgs()...)...)
	c.Masters = append(c.Masters, p)
	return p
}

func (c *Cluster) masterArgs() []string {
	if WithoutLeases() {
		return append([]string{"--lease-time", "0"}, c.o.MasterArgs...)
	}
	if c.wantsLongTimers() {
		return slices.Concat(longTimers, c.o.MasterArgs)
	}
	return c.o.MasterArgs
}

// MasterList is the addresses of all Masters, separated by commas.
func (c *Cluster) MasterList() string {
	var addresses []string
	for _, p := range c.Masters {
		addresses = append(addresses, p.Address)
	}
	if b := c.background; b != nil && b.spareMaster != nil && !b.masterGone.Load() {
		addresses = append(addresses, b.spareMaster.Address)
	}
	return strings.Join(addresses, ",")
}

func (c *Cluster) dialLeader(ctx context.Context) (*leader.Conn, error) {
	conn, err := c.DialMasters(ctx, c.Credentials())
	if err != nil {
		return nil, err
	}
	if err := conn.Await(ctx); err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

// Leader waits until a master other than the given ones serves, and returns it. On a busy machine
// the leadership may move again at any time.
func (c *Cluster) Leader(except ...*Process) (found *Process) {
	c.t.Helper()
	if c.background != nil {
		c.background.retireMaster()
	}
	Until(c.t, StartLimit, "there is a leader", func() error {
		status, err := c.Status()
		for _, p := range c.Masters {
			if member(status, p).GetRole() == "leader" && !slices.Contains(except, p) {
				found = p
				return nil
			}
		}
		return errors.Join(err, fmt.Errorf("the masters are %v", status.GetMasters()))
	})
	return found
}

// Others returns the running masters other than p.
func (c *Cluster) Others(p *Process) []*Process {
	return slices.DeleteFunc(slices.Clone(c.Masters), func(other *Process) bool { return other == p || !other.Running() })
}

func member(status *pb.StatusReply, p *Process) *pb.MasterStatus {
	for _, m := range status.GetMasters() {
		if m.Address == p.Address {
			return m
		}
	}
	return nil
}

// WaitMasters waits until the group consists of the given masters, or else of those that run, and
// all of them vote, answer and are up to date.
func (c *Cluster) WaitMasters(members ...*Process) {
	c.t.Helper()
	if members == nil {
		members = c.Others(nil)
	}
	Until(c.t, StartLimit, "the group of masters is complete", func() error {
		for _, p := range members {
			if !p.Running() {
				c.t.Fatalf("%s ended with exit code %d: %s", p.Name, p.ExitCode(), lastLines(p.Output(), 5))
			}
		}
		status, err := c.Status()
		if err != nil {
			return err
		}
		for _, p := range members {
			m := member(status, p)
			// The leader may not have noticed yet that the previous process has ended.
			heard := m.GetReachable() && (m.Role == "leader" || int64(m.LastHeardMs) < min(p.uptime().Milliseconds(), 300))
			if !heard || m.Role == "learner" || m.Fault != "" || m.Lag > caughtUp || len(status.Masters) != len(members) {
				return fmt.Errorf("%s is not ready among %v", p.Address, status.Masters)
			}
		}
		return nil
	})
}

// Failover is a way to depose a leader. Strike returns a function that brings it back as a follower.
type Failover struct {
	Name   string
	Strike func(c *Cluster, leader *Process) (undo func())
}

// The kinds of failover. PartitionLeader needs a Network.
var (
	KillLeader      = Failover{"SIGKILL", func(_ *Cluster, p *Process) func() { p.Kill(); return p.Launch }}
	PauseLeader     = Failover{"SIGSTOP", func(_ *Cluster, p *Process) func() { p.Pause(); return p.Resume }}
	StopLeader      = Failover{"SIGTERM", func(_ *Cluster, p *Process) func() { p.Stop(); return p.Launch }}
	PartitionLeader = Failover{"partition", func(c *Cluster, p *Process) func() { return c.o.Network.Isolate(c.t, p.Host) }}
	TransferLeader  = Failover{"transfer", func(c *Cluster, p *Process) func() {
		c.Tool("masters", "transfer", c.Others(p)[0].Address).Must()
		return func() {}
	}}

	Failovers = []Failover{KillLeader, PauseLeader, PartitionLeader, TransferLeader, StopLeader}
)

// FailOver deposes the leader without waiting for its successor. The function that it returns
// brings it back and waits until the group is complete.
func (c *Cluster) FailOver(f Failover) (undo func()) {
	c.t.Helper()
	back := f.Strike(c, c.Leader())
	return func() {
		c.t.Helper()
		back()
		c.WaitMasters()
	}
}
