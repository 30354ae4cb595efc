package cluster

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

// Policy returns the storage policy of a path and how its data is stored.
func (c *Cluster) Policy(path string) (*pb.GetPolicyReply, error) {
	ctx, cancel := context.WithTimeout(context.Background(), StopLimit)
	defer cancel()
	conn, err := c.dialLeader(ctx)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	return pb.NewPoliciesClient(conn).GetPolicy(ctx, &pb.GetPolicyRequest{Caller: &pb.Caller{}, Path: []byte(path)})
}

// PolicyMet takes the results of Policy, and returns nil if all data meets the policy.
func PolicyMet(reply *pb.GetPolicyReply, err error) error {
	if u := reply.GetUsage(); err == nil && (reply.Job != nil || u.GetMeeting().GetChunks() != u.GetTotal().GetChunks()) {
		return fmt.Errorf("the policy is not met: %v", reply)
	}
	return err
}

// WaitPolicy waits until all committed data at or below a path meets its policy.
func (c *Cluster) WaitPolicy(limit time.Duration, path string) (usage *pb.PolicyUsage) {
	c.t.Helper()
	Until(c.t, limit, path+" meets its policy", func() error {
		reply, err := c.Policy(path)
		usage = reply.GetUsage()
		return PolicyMet(reply, err)
	})
	return usage
}

// StoredBytes returns the disk space of all replicas and shards on some chunkservers.
func (c *Cluster) StoredBytes(servers ...*Process) (total int64) {
	c.t.Helper()
	on := map[*Process]int64{}
	for _, files := range c.ChunkFiles() {
		for _, file := range files {
			var st syscall.Stat_t
			if err := syscall.Stat(file.Path, &st); err != nil && !errors.Is(err, fs.ErrNotExist) {
				c.t.Fatal(err)
			}
			on[file.Server] += st.Blocks * 512
		}
	}
	for _, p := range servers {
		total += on[p]
	}
	return total
}

// Rack returns the chunkservers of a rack; see Options.Racks.
func (c *Cluster) Rack(n int) (servers []*Process) {
	for i := n; i < len(c.Chunkservers); i += c.o.Racks {
		servers = append(servers, c.Chunkservers[i])
	}
	return servers
}
