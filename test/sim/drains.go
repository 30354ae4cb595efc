package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// secondDisk is the directory that is drained. It is always the same one, because a chunkserver that
// is down or rolled back may miss the end of a drain.
const secondDisk = "/disk2"

func (s shape) dataDirs() []string {
	if s.twoDisks {
		return []string{"/disk", secondDisk}
	}
	return []string{"/disk"}
}

// setDrain begins or ends the drain of a chunkserver's second disk, and returns the replicas on it.
func setDrain(ctx context.Context, conn *leader.Conn, m *machine, on bool) (replicas uint64, err error) {
	status, err := pb.NewMasterClient(conn).Status(ctx, &pb.StatusRequest{})
	if err != nil {
		return 0, proto.FromStatus(err)
	}
	for _, n := range status.Nodes {
		if n.Address == address(m.name) {
			reply, err := pb.NewDisksClient(conn).DecommissionDisk(ctx, &pb.DecommissionDiskRequest{Node: n.Node, Path: secondDisk, On: on})
			return reply.GetDisk().GetReplicas(), proto.FromStatus(err)
		}
	}
	return 0, fmt.Errorf("%s is not registered", m.name)
}

// drainDisk drains a disk of a victim while it is written to and the round's other faults hit it.
// They may also keep the operator from reaching it. Sometimes the disk hangs instead.
func (r *round) drainDisk(random *rand.Rand) error {
	m := oneOf(random, r.victims...)
	if random.IntN(3) == 0 {
		return r.hangSecondDisk(m, random)
	}
	for _, on := range []bool{true, false} {
		var replicas uint64
		err := r.administer(5*time.Second, func(ctx context.Context, conn *leader.Conn) (err error) {
			replicas, err = setDrain(ctx, conn, m, on)
			return err
		})
		r.history.note("the operator sets the drain of %s on %s to %v, with %d replicas: %v", secondDisk, m.name, on, replicas, err)
		if on {
			r.history.add("replicas on disks whose drain began in a round", int(replicas))
			time.Sleep(upTo(random, 15*time.Second))
		}
	}
	return nil
}

// hangSecondDisk has the chunkserver take a disk for hung, so that repair displaces its replicas.
// Only the probe waits, because calls on chunks hold mutexes.
func (r *round) hangSecondDisk(m *machine, random *rand.Rand) error {
	lasts := 20*time.Second + upTo(random, 20*time.Second)
	r.history.note("%s on %s hangs for %v", secondDisk, m.name, lasts)
	defer m.hangFiles(secondDisk + "/probe")()
	time.Sleep(lasts)
	return nil
}

// drainSecondDisks requires every drain to finish after the last fault. All replicas are then on the
// first disks, where they are compared.
func (c *cluster) drainSecondDisks() error {
	if !c.twoDisks {
		return nil
	}
	return c.administer(healTime, func(ctx context.Context, conn *leader.Conn) (err error) {
		for _, m := range c.chunks {
			if left, failure := setDrain(ctx, conn, m, true); failure != nil {
				err = fmt.Errorf("drain %s on %s: %w", secondDisk, m.name, failure)
			} else if left > 0 {
				err = fmt.Errorf("%s on %s keeps %d replicas", secondDisk, m.name, left)
			}
		}
		return err
	})
}
