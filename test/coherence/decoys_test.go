package coherence

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("renamed open files", renamedOpenFiles)
	cluster.Register("uses of new names", usesOfNewNames)
	cluster.Register("appends beside links", appendsBesideLinks)
}

// A thread that has just seen a file under its old name finds a decoy under the new one. The kernel
// applies a removal or rename to that, so the mount must invalidate the attributes of the real inode.
func TestAnOpenFileSeesChangesOfItsNewName(t *testing.T) { // G4
	c, a, b := two(t)
	c.Job("renamed open files", a.Path, b.Path).Must()
	c.Job("renamed open files", c.MountInPIDNamespace().Path, b.Path).Must()
}

func renamedOpenFiles(mounts []string) error {
	a, b := sharedDir(mounts)
	runtime.LockOSThread()
	for round := range 20 {
		for name, change := range map[string]func(path string) error{
			"removed":  unix.Unlink,
			"replaced": func(path string) error { return unix.Rename(path+".other", path) },
			"renamed":  func(path string) error { return unix.Rename(path, path+".new") },
		} {
			dir := fmt.Sprint("/", name, round)
			if err := changeNewName(a+dir, b+dir, change); err != nil {
				return fmt.Errorf("%s: %w", dir, err)
			}
		}
	}
	return nil
}

// changeNewName has mount b rename a file that both have open. Mount a then changes the new name.
func changeNewName(a, b string, change func(path string) error) error {
	if err := errors.Join(os.MkdirAll(a+"/sub", 0o755), put(a+"/sub/new.other", 0), put(b+"/contended", 0), put(a+"/old", 0)); err != nil {
		return err
	}
	here, err := os.Open(a + "/old")
	if err != nil {
		return err
	}
	defer here.Close()
	there, err := os.Open(b + "/old")
	if err != nil {
		return err
	}
	defer there.Close()
	var got, want unix.Stat_t
	if err := errors.Join(openPath(a+"/old"), unix.Rename(b+"/old", b+"/sub/new"), unix.Fstat(int(here.Fd()), &got),
		change(a+"/sub/new"), unix.Fstat(int(here.Fd()), &got), unix.Fstat(int(there.Fd()), &want)); err != nil {
		return err
	}
	if got.Nlink != want.Nlink || got.Ctim != want.Ctim {
		return fmt.Errorf("%d links and ctime %v, but the other mount has %d and %v", got.Nlink, got.Ctim, want.Nlink, want.Ctim)
	}
	return nil
}

// These calls keep the inode that they find and send no request for it, so a decoy would not restart them.
func TestCallsWithoutARequestFindARenamedFile(t *testing.T) { // G4
	c, a, b := two(t)
	for name, use := range newNameUses {
		t.Run(name, func(t *testing.T) {
			paths := []string{a.Path}
			if use.hiddenToo {
				paths = append(paths, c.MountInPIDNamespace().Path)
			}
			for _, path := range paths {
				if out, err := c.Job("uses of new names", name, path, b.Path).Wait(cluster.JobLimit); err != nil {
					t.Errorf("%s: %v: %s", path, err, out)
				}
			}
		})
	}
}

// newNameUses each create a file and keep it open. Then they call rename, and use the name that it returns.
var newNameUses = map[string]struct {
	try       func(old string, rename func() string) error
	hiddenToo bool // it also works if the mount cannot see the caller
}{
	"FIFO":    {writeToRenamedFIFO, true},
	"O_PATH":  {openRenamedPath, false},
	"socket":  {connectToRenamedSocket, false},
	"inotify": {watchRenamedFile, false},
}

func usesOfNewNames(args []string) error {
	a, b := sharedDir(args[1:])
	runtime.LockOSThread()
	for round := range 20 {
		dir := fmt.Sprint("/", round)
		a, b := a+dir, b+dir
		if err := errors.Join(os.Mkdir(a, 0o755), put(a+"/other", 0), put(b+"/contended", 0)); err != nil {
			return err
		}
		var renameErr error
		err := newNameUses[args[0]].try(a+"/old", func() string {
			renameErr = errors.Join(openPath(a+"/old"), unix.Rename(b+"/old", b+"/new"))
			return a + "/new"
		})
		if err = errors.Join(renameErr, err); err != nil {
			return fmt.Errorf("round %d: %w", round, err)
		}
	}
	return nil
}

func writeToRenamedFIFO(old string, rename func() string) error {
	if err := unix.Mkfifo(old, 0o600); err != nil {
		return err
	}
	reader, err := unix.Open(old, unix.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return err
	}
	defer unix.Close(reader)
	writer, err := unix.Open(rename(), unix.O_WRONLY|unix.O_NONBLOCK, 0) // ENXIO if it is another pipe
	if err != nil {
		return os.NewSyscallError("open for writing", err)
	}
	return unix.Close(writer)
}

func openRenamedPath(old string, rename func() string) error {
	file, err := os.Create(old)
	if err != nil {
		return err
	}
	defer file.Close()
	fd, err := unix.Open(rename(), unix.O_PATH, 0)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	return os.NewSyscallError("statx", unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_BASIC_STATS, new(unix.Statx_t)))
}

func connectToRenamedSocket(old string, rename func() string) error {
	if err := os.Chdir(filepath.Dir(old)); err != nil { // a socket's path must be short
		return err
	}
	listener, err := net.Listen("unix", filepath.Base(old))
	if err != nil {
		return err
	}
	defer listener.Close()
	conn, err := net.Dial("unix", filepath.Base(rename()))
	if err != nil {
		return err
	}
	return conn.Close()
}

func watchRenamedFile(old string, rename func() string) error {
	file, err := os.Create(old)
	if err != nil {
		return err
	}
	defer file.Close()
	events, err := unix.InotifyInit1(unix.IN_NONBLOCK)
	if err != nil {
		return err
	}
	defer unix.Close(events)
	_, err = unix.InotifyAddWatch(events, rename(), unix.IN_ATTRIB)
	if err = errors.Join(err, file.Chmod(0o600)); err != nil {
		return err
	}
	_, err = unix.Read(events, make([]byte, 4096))
	return os.NewSyscallError("read the event", err)
}

// The kernel applies the size in the reply to a LINK whatever came in between. The inode's lock keeps writes
// out meanwhile, but a caller that links a decoy has not taken it. And writes cancel the replies that bring a
// higher link count, so a removal could leave the kernel with none. G1, G4
func TestAppendsBesideLinks(t *testing.T) {
	eachMapper(t, func(c *cluster.Cluster, mount mounter) {
		c.Job("appends beside links", mount(c).Path, c.Mount().Path).Must()
	})
}

func appendsBesideLinks(mounts []string) error {
	return cmp.Or(appendBesideLinks(sharedDir(mounts)), appendBesideLinks(mounts[0], mounts[1]))
}

func appendBesideLinks(a, b string) error {
	const rounds = 40
	orPanic(errors.Join(os.WriteFile(a+"/0", nil, 0o644), put(b+"/contended", 0)))
	fd, written := mustOpen(a, "0", unix.O_WRONLY), int64(0)
	links, ctx := errgroup.WithContext(context.Background())
	links.Go(func() error {
		runtime.LockOSThread()
		for i := range rounds {
			old, next := fmt.Sprint("/", i), fmt.Sprint("/", i+1)
			renamed := make(chan error, 1)
			go func() { renamed <- os.Rename(b+old, b+next) }()
			for len(renamed) == 0 && openPath(a+old) == nil { // so that the new name gives a decoy
			}
			if err := errors.Join(<-renamed, os.Link(a+next, a+"/here"), os.Remove(a+"/here"),
				os.Link(b+next, b+"/there"), os.Remove(a+"/there")); err != nil {
				return err
			}
		}
		return nil
	})
	go links.Wait() // which ends ctx
	for ctx.Err() == nil {
		n, err := byPwritev2(fd, []byte("record\n"), 0, unix.RWF_APPEND)
		if err != nil {
			return err
		}
		written += int64(n)
	}
	if err := errors.Join(links.Wait(), unix.Close(fd)); err != nil {
		return err
	}
	if info, err := os.Stat(fmt.Sprint(b, "/", rounds)); err != nil {
		return err
	} else if info.Size() != written {
		return fmt.Errorf("the file has %d of %d bytes", info.Size(), written)
	}
	return nil
}
