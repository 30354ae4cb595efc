package sim

import (
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// lockable makes the volumes /v and /v/nested, and returns a synced file in the second.
func (s *scene) lockable(m *mount) *client.File {
	s.must(m.client.MkdirAll(s.Context(), "/v/nested", 0o777))
	for _, dir := range []string{"/v", "/v/nested"} {
		_, err := m.client.MakeVolume(s.Context(), dir)
		s.must(err)
	}
	f, err := m.client.OpenFile(s.Context(), "/v/nested/f", unix.O_RDWR|unix.O_CREAT, 0o666)
	s.must(err)
	s.write(f, 'a', 1000, 0)
	s.must(f.Sync(s.Context()))
	return f
}

func (s *scene) wantKind(what string, err error, want proto.Kind) {
	s.Helper()
	if proto.KindOf(err) != want {
		s.Errorf("%s: got %v, want %v", what, err, want)
	}
}

func second[T any](_ T, err error) error { return err }

func TestLockedVolumeIsReadOnlyForOthers(t *testing.T) {
	stage(t, func(s *scene) {
		ctx, holder, other := s.Context(), s.mount().client, s.mount()
		f := s.lockable(other)
		s.must(second(holder.CreateSnapshot(ctx, "/v", "old", nil)))
		s.must(second(holder.ScheduleSnapshots(ctx, "/v/nested", time.Second, 1)))
		s.write(f, 'b', 100, 0) // still dirty
		unlock, err := holder.LockVolume(ctx, "/v")
		s.must(err)
		time.Sleep(time.Second)
		scheduled, err := holder.Snapshots(ctx, "/v/nested", false)
		s.must(err)

		for range 2 {
			files := other.client.OS(ctx)
			for what, err := range map[string]error{
				"write": second(f.WriteAt([]byte("x"), 0)), "truncate": f.Truncate(ctx, 0), "punch": f.PunchHole(ctx, 0, 4096),
				"create": files.WriteFile("/v/new", nil, 0o666), "mkdir": files.Mkdir("/v/nested/dir", 0o777),
				"unlink": files.Remove("/v/nested/f"), "chmod": files.Chmod("/v", 0o700), "rename": files.Rename("/v", "/w"),
			} {
				s.wantKind(what, err, proto.ReadOnly)
			}
			for what, err := range map[string]error{
				"lock around": second(other.client.LockVolume(ctx, "/")), "lock inside": second(other.client.LockVolume(ctx, "/v/nested")),
				"snapshot": second(other.client.CreateSnapshot(ctx, "/v", "new", nil)), "delete": other.client.DeleteSnapshot(ctx, "/v", "old"),
			} {
				s.wantKind(what, err, proto.Busy)
			}
			s.must(errors.Join(f.Sync(ctx), files.WriteFile("/outside", []byte("x"), 0o666)))
			s.want(f, "100b 900a")
			s.c.master.kill()
			s.c.master.start()
			time.Sleep(leaseTime)
		}
		if now, err := holder.Snapshots(ctx, "/v/nested", false); err != nil || now.String() != scheduled.String() {
			s.Errorf("the schedule has gone from %v to %v: %v", scheduled, now, err)
		}

		s.must(second(holder.CreateSnapshot(ctx, "/v", "new", nil)))
		s.must(holder.OS(ctx).WriteFile("/v/nested/f", []byte("hhhh"), 0o666))
		s.must(holder.RenamePath(ctx, "/v", "/w"))
		s.must(unlock(ctx))
		s.write(f, 'c', 2, 0)
		s.must(f.Close())
		s.wantAt("/w/nested/f", "2c 2h")
		s.wantAt("/w/.snapshots/new/nested/f", "100b 900a")
	})
}

func TestCachedLocationCannotChangeALockedVolume(t *testing.T) {
	stage(t, func(s *scene) {
		f := s.lockable(s.unleased())
		s.must(second(s.mount().client.LockVolume(s.Context(), "/v")))
		s.wantKind("write", errors.Join(second(f.WriteAt([]byte("x"), 0)), f.Sync(s.Context())), proto.ReadOnly)
		s.wantOnEveryReplica("/v/nested/f", "1000a")
	})
}

func TestVolumeLockEndsWithItsSession(t *testing.T) {
	stage(t, func(s *scene) {
		holder, f := s.mount(), s.lockable(s.mount())
		unlock, err := holder.client.LockVolume(s.Context(), "/v")
		s.must(err)
		s.part(holder, true)
		time.Sleep(leaseTime + 2*time.Second)
		s.write(f, 'b', 100, 0)
		s.must(f.Close())
		s.part(holder, false)
		mkdir := func(name string) error { return holder.client.MkdirAll(s.Context(), name, 0o755) }
		s.wantKind("a change without the lock", mkdir("/v/nested/late"), proto.ReadOnly)
		s.must(mkdir("/elsewhere"))
		s.wantKind("unlock", unlock(s.Context()), proto.SessionExpired)
		s.must(mkdir("/v/nested/late"))
	})
}
