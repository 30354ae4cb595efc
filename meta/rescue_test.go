package meta

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Whatever state a failed disk has left the last replica in, it is copied, and that disk gets no
// command.
func TestLastReplicaIsCopiedFromAFailedDisk(t *testing.T) {
	for name, test := range map[string]struct {
		held          *pb.ReplicaState
		lossy, accept bool
	}{
		"good":           {held: &pb.ReplicaState{}},
		"a write failed": {held: &pb.ReplicaState{Broken: true}},
		"after a kill":   {held: &pb.ReplicaState{Unclean: true, Complete: true}},
		"after a cut":    {held: &pb.ReplicaState{Unclean: true}, lossy: true},
		"from a copy":    {held: &pb.ReplicaState{Unclean: true, Copied: true}, lossy: true, accept: true},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, Config{}, func(c *cluster) {
				one := c.connect(&pb.Hello{})
				defer one.vanish()
				f := one.file("f")
				one.write(f)
				time.Sleep(time.Minute)
				last := c.nodes[0]
				c.nodes[1].kill()
				c.nodes[2].kill()
				last.sicken(false, true)
				test.held.Chunk, test.held.Version, test.held.Failing = f.Chunk.Chunk, 1, true
				last.hold(test.held, true)
				time.Sleep(time.Minute)
				c.take()
				for range 3 {
					c.addNode()
				}
				time.Sleep(time.Minute)
				if test.accept {
					if missing := c.status().Chunks.Missing; missing != 1 {
						c.t.Errorf("%d chunks are missing before an operator has accepted the copy", missing)
					}
					stream := must[pb.Master_FsckClient](c.t)(pb.NewMasterClient(c.conn).Fsck(c.t.Context(), &pb.FsckRequest{Accept: true}))
					for _, err := stream.Recv(); err == nil; _, err = stream.Recv() {
					}
					time.Sleep(time.Minute)
				}
				c.onlyOn(one, []*pb.CreateReply{f}, 3)
				if v := proto.Version(one.locate(f).Version); (v.Age() > 0) != test.lossy {
					c.t.Errorf("version %v, but lossy is %v", v, test.lossy)
				}
				story, to := c.take(), fmt.Sprintf("master -> %d: ", last.id)
				if strings.Count(story, to) != strings.Count(story, to+"query") {
					c.t.Errorf("the failed disk was told to change:\n%s", story)
				}
			})
		})
	}
}
