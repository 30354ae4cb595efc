package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"time"

	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// heartbeatsArrive is long enough for the master to learn how full the disks are.
const heartbeatsArrive = 5 * time.Second

// moveReplicas has the master rebalance, or drain one chunkserver, and calls it off after a while.
func (r *round) moveReplicas(random *rand.Rand) error {
	move, node := pb.Move_MOVE_REBALANCE, uint32(0)
	if random.IntN(3) == 0 {
		move, node = pb.Move_MOVE_DECOMMISSION, 1+random.Uint32N(chunkServers)
	} else {
		r.skewDisks(random)
	}
	if err := r.operate(move, node, true); err != nil && proto.KindOf(err) != proto.Busy {
		return err
	}
	time.Sleep(upTo(random, 20*time.Second))
	return r.operate(move, node, false)
}

func (c *cluster) skewDisks(random *rand.Rand) {
	for _, m := range c.chunks {
		m.limits.ballast.Store(random.Uint64N(70))
	}
	time.Sleep(heartbeatsArrive)
}

func (c *cluster) operate(move pb.Move, node uint32, on bool) error {
	c.history.note("the operator sets %v of node %d to %v", move, node, on)
	return c.withSpace(func() error {
		_, err := c.mounts[0].client.Operate(context.Background(), &pb.OperateRequest{Move: move, Node: node, On: on})
		return err
	})
}

// checkPlacement runs after the last fault. Repair must bring every chunk onto distinct hosts,
// and a rebalance must then keep it so throughout. The check reads the chains itself instead of
// trusting the master's count of misplaced chunks.
func (c *cluster) checkPlacement(load *workload, rebalance bool) error {
	conn, err := leader.Dial(c.group.addresses(nil), c.dialOptions("inspector")...)
	if err != nil {
		return err
	}
	defer conn.Close()
	master := pb.NewMasterClient(conn)
	for began := time.Now(); ; time.Sleep(2 * time.Second) {
		if err = load.onDistinctHosts(master); err == nil {
			break
		}
		if time.Since(began) > healTime {
			return fmt.Errorf("not repaired: %w", err)
		}
	}
	if !rebalance {
		return nil
	}
	c.skewDisks(c.random)
	if err := c.operate(pb.Move_MOVE_REBALANCE, 0, true); err != nil {
		return err
	}
	for range 10 {
		time.Sleep(time.Second)
		if err := load.onDistinctHosts(master); err != nil {
			return fmt.Errorf("while rebalancing: %w", err)
		}
	}
	return c.operate(pb.Move_MOVE_REBALANCE, 0, false)
}

func (w *workload) onDistinctHosts(master pb.MasterClient) error {
	ctx, cancel := context.WithTimeout(context.Background(), healTime)
	defer cancel()
	status, err := master.Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return err
	}
	hostOf := map[uint32]string{}
	for _, node := range status.Nodes {
		hostOf[node.Node], _, _ = net.SplitHostPort(node.Address)
	}
	for _, name := range dataFiles {
		reply, err := master.GetChunkLocation(ctx, &pb.GetChunkLocationRequest{Caller: &pb.Caller{}, Inode: uint64(w.inodes[name]), Count: 3})
		if err != nil {
			return err
		}
		for _, chunk := range reply.Chunks {
			hosts := map[string]bool{}
			for _, replica := range chunk.Chain {
				hosts[hostOf[replica.Node]] = true
			}
			for _, shard := range chunk.Coding.GetShards() {
				hosts[hostOf[shard.Replica.GetNode()]] = true
			}
			if chunk.Committed && len(hosts) < replicas {
				return fmt.Errorf("chunk %d of %s is on %d hosts: %v", chunk.Index, name, len(hosts), chunk.Chain)
			}
		}
	}
	return nil
}
