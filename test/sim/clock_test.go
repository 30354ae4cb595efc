package sim

import (
	"cmp"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestLeadersWithWrongClocksKeepTheTrash(t *testing.T) {
	oneSite(t, func(v *site) {
		const keep = 2 * time.Minute
		ctx := v.Context()
		v.growTo(3)
		v.must(second(v.user.SetTrash(ctx, v.path, keep, 0)))
		removed := 0
		for _, hours := range []time.Duration{3, -3, 40_000, -40_000, 0} {
			v.put("f", 0, 100)
			v.must(cmp.Or(v.files().Remove(v.path+"/f"), v.user.Sync(ctx)))
			removed++
			for _, m := range v.c.group.members() {
				m.kill()
				m.ahead.Store(int64(hours * time.Hour))
				m.start()
			}
			v.must(v.c.awaitMasters())
			time.Sleep(8 * time.Second)
			verdict := diagnosis.Of(v.c.leaderStatus(), time.Now())
			if got := v.trashed(); got != removed || hours != 0 && problem(verdict, "clock_jump") == "" {
				v.Errorf("%d hours ahead, the trash has %d of %d files, and health says %v", hours, got, removed, verdict)
			}
		}
		time.Sleep(keep)
		if got := v.trashed(); got != 0 {
			v.Errorf("%d files have not expired", got)
		}
	})
}

func (s *site) trashed() int {
	conn, err := grpc.NewClient("passthrough:///"+address(s.c.group.leader().name), s.c.dialOptions("witness")...)
	s.must(err)
	defer conn.Close()
	reply, err := pb.NewTrashClient(conn).ListTrash(s.Context(), &pb.ListTrashRequest{Place: &pb.TrashPlace{Top: 1}})
	s.must(err)
	return len(reply.Entries)
}
