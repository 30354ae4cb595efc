package kernels

import (
	"errors"
	"fmt"
	"os"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Feature is something that a supported kernel may lack.
type Feature struct {
	Name  string
	probe func() (present bool, err error)
}

// The comments name the first mainline release that has the feature.
var (
	FUSEStatx       = newFeature("statx for FUSE", fuseStatx)                       // 6.6
	FUSEDirectMmap  = newFeature("mappings of direct FUSE files", fuseDirectMmap)   // 6.6
	FUSETmpfile     = newFeature("O_TMPFILE for FUSE", fuseTmpfile)                 // 6.1
	NoAppend        = newFeature("RWF_NOAPPEND", onTmpfs(noAppend))                 // 6.9
	TmpfsDirectIO   = newFeature("O_DIRECT on tmpfs", onTmpfs(directIO))            // 6.6
	TmpfsUserXattrs = newFeature("user.* xattrs on tmpfs", onTmpfs(userXattrs))     // 6.6
	TmpfsFineTimes  = newFeature("fine-grained times on tmpfs", onTmpfs(fineTimes)) // 6.13

	// FUSEEntryExpiry is what a mount needs to let the kernel cache directory entries. It came with
	// Linux 6.2, and is broken from 6.19 to early 7.1.
	FUSEEntryExpiry = newFeature("the expiry of FUSE entries", fuseEntryExpiry)

	// SecurityXattrCheck is the rule that changing a security.* xattr needs CAP_SYS_ADMIN. Before
	// Linux 6.11 the kernel skips it if the BPF security module is active, as on Debian 12.
	SecurityXattrCheck = newFeature("the privilege check for security.* xattrs", onTmpfs(securityXattrCheck))
)

// EmulationVariable makes mounts treat this kernel like another; see fusefs/internal/transport.
const EmulationVariable = "DISTRIFS_TEST_KERNEL"

// Emulated returns the kernel that all mounts of this run emulate, or "".
func Emulated() string { return os.Getenv(EmulationVariable) }

func newFeature(name string, probe func() (bool, error)) *Feature {
	return &Feature{Name: name, probe: sync.OnceValues(probe)}
}

// Missing reports whether the kernel lacks the feature. If so, it logs what the test leaves out.
func (f *Feature) Missing(t testing.TB, leftOut string) bool {
	t.Helper()
	present, err := f.probe()
	if err != nil {
		t.Fatalf("probe for %s: %v", f.Name, err)
	}
	if !present {
		t.Logf("the kernel lacks %s; left out: %s", f.Name, leftOut)
	}
	return !present
}

// onTmpfs runs a probe on a memfd, which is a tmpfs file that needs no mount.
func onTmpfs(probe func(fd int) (bool, error)) func() (bool, error) {
	return func() (bool, error) {
		fd, err := unix.MemfdCreate("probe", unix.MFD_CLOEXEC)
		if err != nil {
			return false, fmt.Errorf("memfd_create: %w", err)
		}
		defer unix.Close(fd)
		return probe(fd)
	}
}

// accepted interprets the result of a call that an older kernel answers with refusal.
func accepted(err error, refusal unix.Errno) (bool, error) {
	if err == refusal {
		return false, nil
	}
	return err == nil, err
}

func noAppend(fd int) (bool, error) {
	_, err := unix.Pwritev2(fd, [][]byte{{0}}, 0, unix.RWF_NOAPPEND)
	return accepted(err, unix.EOPNOTSUPP)
}

func directIO(fd int) (bool, error) {
	// Only open grants O_DIRECT; fcntl on a memfd is refused by every kernel.
	direct, err := unix.Open(fmt.Sprint("/proc/self/fd/", fd), unix.O_DIRECT|unix.O_CLOEXEC, 0)
	if err == nil {
		unix.Close(direct)
	}
	return accepted(err, unix.EINVAL)
}

func userXattrs(fd int) (bool, error) {
	return accepted(unix.Fsetxattr(fd, "user.probe", []byte{0}, 0), unix.EOPNOTSUPP)
}

// fineTimes reports whether every write after a stat changes the ctime, even within one clock tick.
func fineTimes(fd int) (bool, error) {
	var last unix.Timespec
	for range 1000 {
		var st unix.Stat_t
		_, err := unix.Pwrite(fd, []byte{0}, 0)
		if err = errors.Join(err, unix.Fstat(fd, &st)); err != nil || st.Ctim == last {
			return false, err
		}
		last = st.Ctim
	}
	return true, nil
}

func securityXattrCheck(fd int) (bool, error) {
	done := make(chan error)
	go func() {
		runtime.LockOSThread() // never unlocked: the thread without capabilities must not be reused
		var none [2]unix.CapUserData
		if err := unix.Capset(&unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, &none[0]); err != nil {
			done <- fmt.Errorf("capset: %w", err)
			return
		}
		done <- unix.Fsetxattr(fd, "security.probe", []byte{0}, 0)
	}()
	if err := <-done; err != unix.EPERM {
		return false, err
	}
	return true, nil
}

// recorder is an empty FUSE filesystem that records whether the kernel sent it a newer request.
type recorder struct {
	fuse.RawFileSystem
	asked atomic.Bool
}

func (r *recorder) Statx(<-chan struct{}, *fuse.StatxIn, *fuse.StatxOut) fuse.Status {
	r.asked.Store(true)
	return fuse.ENOSYS // the kernel falls back to GETATTR
}

func (r *recorder) Tmpfile(<-chan struct{}, *fuse.CreateIn, *fuse.CreateOut) fuse.Status {
	r.asked.Store(true)
	return fuse.ENOSYS
}

func (r *recorder) Lookup(_ <-chan struct{}, _ *fuse.InHeader, _ string, out *fuse.EntryOut) fuse.Status {
	out.SetEntryTimeout(time.Hour) // of a negative entry
	return fuse.OK
}

func (r *recorder) GetAttr(_ <-chan struct{}, _ *fuse.GetAttrIn, out *fuse.AttrOut) fuse.Status {
	out.Mode = unix.S_IFDIR | 0o755
	return fuse.OK
}

func fuseStatx() (bool, error) {
	return sendsRequest(func(dir string) error {
		return unix.Statx(unix.AT_FDCWD, dir, unix.AT_STATX_FORCE_SYNC, unix.STATX_BTIME, new(unix.Statx_t))
	})
}

func fuseTmpfile() (bool, error) {
	return sendsRequest(func(dir string) error {
		_, err := unix.Open(dir, unix.O_TMPFILE|unix.O_RDWR|unix.O_CLOEXEC, 0)
		_, err = accepted(err, unix.EOPNOTSUPP)
		return err
	})
}

func fuseEntryExpiry() (expires bool, err error) {
	if Emulated() != "" {
		return false, nil
	}
	err = onRecorder(&recorder{}, func(dir string, server *fuse.Server) error {
		_, err := accepted(unix.Stat(dir+"/absent", new(unix.Stat_t)), unix.ENOENT)
		expires = server.KernelSettings().Flags64()&fuse.CAP_HAS_EXPIRE_ONLY != 0 && server.EntryNotify(fuse.FUSE_ROOT_ID, "absent").Ok()
		return err
	})
	return expires, err
}

func fuseDirectMmap() (offered bool, err error) {
	if strings.HasPrefix(Emulated(), "5.") {
		return false, nil
	}
	err = onRecorder(&recorder{}, func(dir string, server *fuse.Server) error {
		err := unix.Stat(dir, new(unix.Stat_t)) // it follows INIT
		offered = server.KernelSettings().Flags64()&fuse.CAP_DIRECT_IO_ALLOW_MMAP != 0
		return err
	})
	return offered, err
}

// sendsRequest reports whether a call on a recorder makes the kernel send a request that Linux 5 lacks.
func sendsRequest(call func(dir string) error) (bool, error) {
	if strings.HasPrefix(Emulated(), "5.") {
		return false, nil
	}
	fs := &recorder{}
	err := onRecorder(fs, func(dir string, _ *fuse.Server) error { return call(dir) })
	return fs.asked.Load(), err
}

func onRecorder(fs *recorder, call func(dir string, server *fuse.Server) error) error {
	dir, err := os.MkdirTemp("", "distrifs-probe-")
	if err != nil {
		return err
	}
	defer os.Remove(dir)
	fs.RawFileSystem = fuse.NewDefaultRawFileSystem()
	server, err := fuse.NewServer(fs, dir, &fuse.MountOptions{DirectMount: true})
	if err != nil {
		return err
	}
	go server.Serve()
	err = unix.EINTR
	for err == unix.EINTR {
		err = call(dir, server)
	}
	// Force where permitted: Unmount would wait for copies in other tests' mount namespaces.
	if unix.Unmount(dir, unix.MNT_FORCE|unix.MNT_DETACH) != nil {
		err = errors.Join(err, server.Unmount())
	}
	return err
}
