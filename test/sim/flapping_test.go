package sim

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A leader that keeps pausing under a writer soon stays, health says so, and its death still costs
// less than a pause.
func TestFlappingGroupSettles(t *testing.T) {
	testsize.Long(t)
	const pause = 1500 * time.Millisecond
	stage(t, func(s *scene) {
		c := s.c
		for _, m := range c.group.all[1:3] {
			c.group.add(m)
		}
		s.must(c.awaitMasters())
		warns := func() bool {
			var status *pb.StatusReply
			s.must(c.administer(healTime, func(ctx context.Context, conn *leader.Conn) (err error) {
				status, err = pb.NewMasterClient(conn).Status(ctx, &pb.StatusRequest{})
				return err
			}))
			return slices.ContainsFunc(diagnosis.Of(status, time.Now()).Problems, func(p diagnosis.Problem) bool { return p.Code == "frequent_elections" })
		}
		f := s.newFile(s.mount(), proto.RootInode, "f")
		for i := range 8 {
			old := c.group.leader()
			resumeTicks, heal := old.stopTicks(), c.network.cut(bothWays([]string{old.name}, namesOf(without(c.group.all, old)))...)
			time.AfterFunc(pause, func() { resumeTicks(); heal() })
			s.append(f, int64(100*i), 1)
			time.Sleep(2 * pause)
			if stayed := c.group.leader() == old; i == 0 && (stayed || warns()) || i >= 5 && !(stayed && warns()) {
				t.Fatalf("after pause %d: the leader has stayed: %t; health warns: %t", i+1, stayed, warns())
			}
		}
		old, began := c.group.leader(), time.Now()
		old.kill()
		m := s.mount()
		if took := time.Since(began); took >= pause {
			t.Errorf("a killed leader was replaced after %v", took)
		}
		old.start()
		s.want(s.open(m, f.Inode()), "800a")
	})
}
