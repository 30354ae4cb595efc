package volumes

import (
	"cmp"
	"errors"
	"os"
	"runtime"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/relay"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/internal/idmap"
	"github.com/distrifs/distrifs/test/kernels"
)

// openDir is a relay.Directory, for requests that the commands would not make.
type openDir int

func (d openDir) Permit(value []byte) error {
	return unix.Fsetxattr(int(d), relay.PermitXattr, value, 0)
}

func (d openDir) Exchange(frame []byte) error {
	if _, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(d), relay.Ioctl, uintptr(unsafe.Pointer(&frame[0]))); errno != 0 {
		return errno
	}
	return nil
}

func (d *openDir) open(t *testing.T, path string) error {
	f, err := os.Open(path)
	if err == nil {
		*d = openDir(f.Fd())
		t.Cleanup(func() { f.Close() })
	}
	return err
}

func (d openDir) trash(t *testing.T) ([]*pb.TrashEntry, error) {
	reply, err := relay.Call(t.Context(), d, &pb.RelayRequest{Call: &pb.RelayRequest_ListTrash{ListTrash: &pb.ListTrashRequest{}}})
	return reply.GetListTrash().GetEntries(), err
}

// asUser runs prepare as root and then act as a user, on a thread with its own mount namespace.
func asUser(t *testing.T, uid uintptr, prepare, act func() error) error {
	t.Helper()
	var failed error
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // for good, so that the thread ends
		if failed = unix.Unshare(unix.CLONE_NEWNS); failed == nil {
			failed = unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, "")
		}
		if failed == nil {
			failed = prepare()
		}
		for _, call := range [][2]uintptr{{unix.SYS_SETGROUPS, 0}, {unix.SYS_SETRESGID, uid}, {unix.SYS_SETRESUID, uid}} {
			if _, _, errno := unix.RawSyscall(call[0], call[1], call[1], call[1]); errno != 0 {
				failed = cmp.Or[error](failed, errno)
			}
		}
		if failed != nil {
			close(done)
			return
		}
		done <- act()
	}()
	err := <-done
	expect.NoError(t, failed)
	return err
}

func TestRelayAndMappingsGiveNoRightsThroughOtherMounts(t *testing.T) {
	cluster.NeedsRoot(t, "to act as several users")
	s := newScene(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	m := s.Mount()
	s.Tool("trash", "set", ":/", "--keep", "1h").Must()
	s.Shell(m.Path, `mkdir pod; install -d -o 1001 -m 700 home pod/home; install -d -o 1002 work work/{fixed,fixed/sub,free}
		for f in home/secret pod/home/own; do install -o 1001 /dev/null $f; rm $f; done
		install -o 1002 /dev/null work/fixed/sub/f; rm -r work/fixed/sub
		install -m 4755 /dev/null program; install -m 4755 -o 1001 /dev/null users-program`)

	t.Run("restore out of a read-only mount", func(t *testing.T) {
		var free unix.Stat_t
		var top openDir
		work := m.Path + "/work"
		expect.NoError(t, unix.Stat(work+"/free", &free))
		fix := func() error {
			return cmp.Or(unix.Mount(work+"/fixed", work+"/fixed", "", unix.MS_BIND, ""),
				unix.Mount("", work+"/fixed", "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""), top.open(t, work))
		}
		restore := func() error {
			entries, err := top.trash(t)
			if err != nil {
				return err
			}
			// The file is in a removed directory, so that the whole way up counts.
			req := &pb.UntrashRequest{Items: []*pb.UntrashItem{{Inode: entries[0].Inode, Sequence: entries[0].Sequence, Parent: free.Ino, Name: []byte("f")}}}
			reply, err := relay.Call(t.Context(), top, &pb.RelayRequest{Call: &pb.RelayRequest_Untrash{Untrash: req}})
			if err != nil || reply.Untrash.Failures[0].GetKind() == 0 {
				return err
			}
			return proto.FromFailure(reply.Untrash.Failures[0])
		}
		for _, c := range []struct {
			name    string
			prepare func() error
			want    proto.Kind
		}{
			{"in sight", fix, proto.ReadOnly},
			{"covered", func() error { return cmp.Or(fix(), unix.Mount("tmpfs", work, "tmpfs", 0, "")) }, proto.ReadOnly},
			{"outside the root", func() error { return cmp.Or(fix(), unix.Chroot(work+"/free")) }, proto.NotPermitted},
			{"without it", func() error { return top.open(t, work) }, proto.OK},
		} {
			if err := asUser(t, 1002, c.prepare, restore); proto.KindOf(err) != c.want {
				t.Fatalf("%s: got %v, want %v", c.name, err, c.want)
			}
		}
	})

	if kernels.FUSEIDMaps.Missing(t, "the ID mappings") {
		return
	}
	const base = 100000
	mapped := idmap.New(t, syscall.SysProcIDMap{ContainerID: 0, HostID: base, Size: 65536}).Mount(t, m.Path+"/pod")

	t.Run("descriptor of the plain mount", func(t *testing.T) {
		var plain, own openDir
		var leaked, listed []*pb.TrashEntry
		var refusal error
		expect.NoError(t, asUser(t, base+1001, func() error {
			return cmp.Or(plain.open(t, m.Path), own.open(t, mapped), unix.Unmount(m.Path, unix.MNT_DETACH))
		}, func() (err error) {
			leaked, refusal = plain.trash(t)
			listed, err = own.trash(t)
			return err
		}))
		if proto.KindOf(refusal) != proto.NotPermitted || len(listed) != 1 {
			t.Errorf("the plain mount lists %v (%v), and the mapped one %v", leaked, refusal, listed)
		}
	})

	t.Run("set-ID bits through the plain mount", func(t *testing.T) {
		for name, uid := range map[string]uintptr{"program": base, "users-program": base + 1001} {
			var top openDir
			err := asUser(t, uid, func() error { return top.open(t, m.Path) }, func() error { return unix.Fchownat(int(top), name, -1, -1, 0) })
			if mode := s.Shell(m.Path, "stat -c %a "+name); !errors.Is(err, unix.EPERM) || mode[:4] != "4755" {
				t.Errorf("chown of %s: %v, and the mode is %s", name, err, mode)
			}
		}
	})
}
