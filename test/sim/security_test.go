package sim

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// stageSecure is stage for a cluster that is secure, or is about to be converted.
func stageSecure(t *testing.T, keys security, act func(s *scene, r *round)) {
	keys.credentials = credentialsDir(t)
	shape := shape{chunkservers: layouts[0], security: keys}
	synctest.Test(t, func(t *testing.T) {
		c := shape.start(1, slog.New(slog.DiscardHandler))
		defer c.stop()
		c.namesBehind = true
		s := &scene{t, c}
		s.must(c.healed(s.mount(), false))
		act(s, &round{cluster: c})
	})
}

func TestRevokedClientFailsWithoutWaiting(t *testing.T) {
	stageSecure(t, security{}, func(s *scene, r *round) {
		m, identity, err := s.c.guest("outcast", nil)
		s.must(err)
		files, err := s.c.newCreator(m)
		s.must(err)
		f, err := s.c.createFile(m, 0)
		s.must(err)
		s.must(writeSynced(f, run{100, 1}, 0))
		s.part(m, true)
		_, err = m.client.Mkdir(s.Context(), root, files.dir, "not written back", 0o777)
		s.must(err)
		s.must((&outcast{round: r, mount: m}).revoke(identity))
		s.part(m, false)
		time.Sleep(leaseTime)

		began := time.Now()
		_, lookup := m.client.Lookup(s.Context(), root, proto.RootInode, "unknown")
		for what, err := range map[string]error{
			"lookup": lookup, "write": writeRun(f, run{100, 2}, 0), "sync": m.client.Sync(s.Context()), "close": m.close(),
		} {
			if proto.KindOf(err) != proto.Unauthenticated {
				t.Errorf("%s: %v", what, err)
			}
		}
		if took := time.Since(began); took > leaseTime {
			t.Errorf("the refusals took %v", took)
		}
	})
}

func TestClientThatMissesTheConversionAdoptsCredentials(t *testing.T) {
	for name, joinsLate := range map[string]bool{"joined before its return": false, "joined after a refusal": true} {
		t.Run(name, func(t *testing.T) {
			stageSecure(t, security{startsOpen: true}, func(s *scene, r *round) {
				if joinsLate {
					t.Setenv(auth.SearchVariable, s.c.dirOf("late"))
				}
				m := s.mount()
				files, err := s.c.newCreator(m)
				s.must(err)
				s.part(m, true)
				_, err = m.client.Mkdir(s.Context(), root, files.dir, "not written back", 0o777)
				s.must(err)
				s.must(r.convert(fork(s.c.random))) // which waits for its session to expire
				s.part(m, false)
				if joinsLate {
					if err := m.client.Sync(s.Context()); proto.KindOf(err) != proto.Unauthenticated {
						t.Errorf("without credentials: %v", err)
					}
					_, err := s.c.enroll(s.c.keys.tools, "late", auth.RoleClient, nil)
					s.must(err)
					time.Sleep(leaseTime)
				}
				s.must(errors.Join(files.create(), m.client.Sync(s.Context()), files.verify(s.c.mounts[0])))
				s.must(m.with(files.last, unix.O_RDWR, func(f *client.File) error { return writeSynced(f, run{100, 2}, 0) }))
				_, err = s.c.mounts[0].client.Lookup(s.Context(), root, files.dir, "not written back")
				s.must(err)
			})
		})
	}
}

// Masters need current certificates to elect a leader, so they must get them without one.
func TestMastersElectALeaderAfterARotation(t *testing.T) {
	testsize.Long(t)
	const lifetime = 2 * leaseTime
	for name, c := range map[string]struct {
		size      int
		off       []int // during the rotation
		replaced  bool  // meanwhile master 3 takes the place of master 2
		restarted []int // after it, and after the outage
		lost      []int
		outage    time.Duration
	}{
		"all certificates expire":   {size: 3, restarted: []int{0, 1, 2}, outage: lifetime + time.Second},
		"one misses it":             {size: 3, off: []int{2}, restarted: []int{1}, lost: []int{0}},
		"one misses it and expires": {size: 3, off: []int{2}, restarted: []int{1}, lost: []int{0}, outage: lifetime + time.Second},
		"one misses a join too":     {size: 3, off: []int{1}, replaced: true, lost: []int{0}},
		"two of five miss it":       {size: 5, off: []int{1, 2}, lost: []int{0, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			stageSecure(t, security{lifetime: lifetime}, func(s *scene, r *round) {
				masters := s.c.group.all
				each := func(do func(*machine), lists ...[]int) {
					for _, i := range slices.Concat(lists...) {
						do(masters[i].machine)
					}
				}
				for _, m := range masters[1:c.size] {
					s.c.group.add(m)
					s.must(s.c.awaitMasters())
				}
				each((*machine).kill, c.off)
				if c.replaced {
					s.c.group.add(masters[3])
					time.Sleep(time.Second)
					s.must(r.remove(masters[2]))
				}
				s.must(r.rotateCA(fork(s.c.random)))
				time.Sleep(time.Second)
				each((*machine).kill, c.restarted, c.lost)
				time.Sleep(c.outage)
				each((*machine).start, c.restarted, c.off)
				err := s.c.administer(leaseTime, func(ctx context.Context, conn *leader.Conn) error {
					_, err := pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
					return err
				})
				if err != nil {
					s.Errorf("no leader: %v", err)
				}
				each((*machine).start, c.lost)
			})
		})
	}
}
