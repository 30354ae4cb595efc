package mounting

import (
	"bytes"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// These tests look at the replicas, because a read through any mount would fetch unsaved data. test/power
// shows that the same syncs survive a power cut.

// newSyncScene has small chunks, whose files are quick to search.
func newSyncScene(t *testing.T) *scene {
	return newSceneOf(t, cluster.Options{Memory: true, MasterArgs: longLeases, ChunkSize: 1 << 20})
}

func wantStored(t *testing.T, c *cluster.Cluster, what, text string) {
	t.Helper()
	for _, files := range c.ChunkFiles() {
		for _, file := range files {
			if data, _ := os.ReadFile(file.Path); bytes.Contains(data, []byte(text)) {
				return
			}
		}
	}
	t.Errorf("%s: no replica has the data", what)
}

func syncfs(f *os.File) error { return unix.Syncfs(int(f.Fd())) }

// unassisted fails if a mount has synced changes because it could not reach itself.
func unassisted(t *testing.T, log string) {
	t.Helper()
	if strings.Contains(log, "cannot prepare for syncfs") {
		t.Errorf("the helper has failed:\n%s", log)
	}
}

func TestSyncfsSavesWrites(t *testing.T) {
	s := newSyncScene(t)
	root, f := s.open(s.a, ".", unix.O_RDONLY), s.open(s.a, "file", unix.O_WRONLY|unix.O_CREAT)
	for what, between := range map[string]func(){"nothing": func() {}, "restart": s.restart, "crash": s.a.Crash} {
		between()
		for range 2 {
			text := rand.Text()
			s.write(f, 0, text)
			s.must(syncfs(root))
			wantStored(t, s.Cluster, "after "+what, text)
		}
	}

	var writers sync.WaitGroup
	for i := range 4 {
		f := s.open(s.a, fmt.Sprint(i), unix.O_WRONLY|unix.O_CREAT)
		writers.Go(func() {
			for range 3 {
				text := rand.Text()
				_, err := f.WriteAt([]byte(text), 0)
				if err = errors.Join(err, syncfs(f)); err != nil {
					t.Error(err)
				}
				wantStored(t, s.Cluster, "beside other syncs", text)
			}
		})
	}
	writers.Wait()
	if names, err := root.Readdirnames(0); len(names) != 5 || err != nil {
		t.Errorf("the root lists %q, %v", names, err)
	}
	unassisted(t, s.a.Output())
}

func TestSyncsOfTheMountSaveStores(t *testing.T) {
	cluster.NeedsRoot(t, "to move and cover a mount")
	s := newSyncScene(t)
	size := 300 * os.Getpagesize()
	root, f := s.open(s.a, ".", unix.O_RDONLY), s.create("file", strings.Repeat("-", size))
	memory := s.mapShared(f, size)
	saves := func(when string) {
		t.Helper()
		for _, how := range []string{"syncfs", "syncfs", "fsync"} {
			text := rand.Text()
			for off := 0; off < size; off += 2 * os.Getpagesize() { // more write-backs than the kernel sends at once
				memory[off]++
			}
			copy(memory[size-len(text):], text)
			s.must(map[string]func(*os.File) error{"syncfs": syncfs, "fsync": (*os.File).Sync}[how](root))
			wantStored(t, s.Cluster, how+" "+when, text)
		}
	}
	saves("at first")
	s.restart()
	saves("after a restart")
	s.a.Crash()
	saves("after a crash")

	s.must(unix.Mount("tmpfs", s.a.Path, "tmpfs", 0, ""))
	saves("of a covered mount")
	s.must(unix.Unmount(s.a.Path, 0))

	moved := filepath.Join(s.Dir, "moved")
	s.must(errors.Join(os.Mkdir(moved, 0o755), unix.Mount(s.a.Path, moved, "", unix.MS_BIND, ""), unix.Unmount(s.a.Path, unix.MNT_DETACH)))
	saves("of a moved mount")
	s.must(errors.Join(unix.Mount(moved, s.a.Path, "", unix.MS_BIND, ""), unix.Unmount(moved, unix.MNT_DETACH)))
	unassisted(t, s.a.Output())
}

// A remount empties the dentry cache, as a lack of memory does. The helper's next lookup then waits for a
// caller that holds the lock of the root.
func TestSyncfsAfterTheKernelHasDroppedItsEntries(t *testing.T) {
	cluster.NeedsRoot(t, "to remount")
	s := newSyncScene(t)
	root := s.open(s.a, ".", unix.O_RDONLY)
	s.must(syncfs(root))
	s.Command("/", "mount", "-i", "-o", "remount", s.a.Path).Must()
	f, text := s.open(s.a, "file", unix.O_WRONLY|unix.O_CREAT), rand.Text()
	s.write(f, 0, text)
	s.must(syncfs(root))
	wantStored(t, s.Cluster, "syncfs", text)
	unassisted(t, s.a.Output())
}

// No path leads to it, so each change is synced.
func TestSyncfsOfADetachedMount(t *testing.T) {
	s := newSyncScene(t)
	f := s.open(s.a, "file", unix.O_WRONLY|unix.O_CREAT)
	s.Command("/", "fusermount3", "-uz", s.a.Path).Must()
	for range 3 {
		text := rand.Text()
		s.write(f, 0, text)
		s.must(syncfs(f))
		wantStored(t, s.Cluster, "syncfs", text)
	}
}

func TestSyncfsOfAUsersMount(t *testing.T) {
	t.Parallel()
	cluster.NeedsProgram(t, "perl")
	s := enter(t, smallCluster(t))
	s.run(`mount -t distrifs $master $dir; install -d -o 65534 $dir/sub; umount $dir`)
	s.ShareCredentials(65534)
	text := rand.Text()
	job := s.start(asUser + fmt.Sprintf(`install -o 65534 /dev/null /mnt/log
		user /mnt/distrifs-mount -f --log-file /mnt/log $master:/sub $dir &
		until findmnt $dir >/dev/null; do kill -0 $!; sleep 0.02; done
		user perl -e 'open F, ">", $ARGV[0] or die $!;
			for ("first", "%s") { syswrite F, $_ or die $!; syscall(%d, fileno F) == 0 or die $! }
			open LOG, "/mnt/log"; $| = 1; print <LOG>, "synced\n"; sleep' $dir/file`, text, unix.SYS_SYNCFS))
	defer job.Kill()
	expect.Printed(t, job, cluster.JobLimit, "synced")
	wantStored(t, s.Cluster, "syncfs", text)
	unassisted(t, job.Output())
}

func TestSyncfsReportsFailures(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newScene(t, "-o", "async-close,io-timeout=1s")
	s.must(os.Mkdir(filepath.Join(s.a.Path, "dir"), 0o755))
	root, dir := s.open(s.a, ".", unix.O_RDONLY), s.open(s.a, "dir", unix.O_RDONLY)
	s.must(syncfs(root))

	s.Master.Pause()
	s.must(os.Chmod(filepath.Join(s.a.Path, "dir"), 0o700))
	s.fails("syncfs without a master", syncfs(root), unix.EIO)
	s.Master.Resume()
	// Before Linux 7.0, one call can sync twice; an error that no call has returned goes to the next.
	cluster.Until(t, cluster.StopLimit, "syncfs succeeds again", func() error { return syncfs(root) })

	f := s.open(s.a, "dir/lost", unix.O_WRONLY|unix.O_CREAT)
	s.must(dir.Sync())
	for _, p := range s.Chunkservers {
		p.Pause()
	}
	s.write(f, 0, "lost")
	s.must(f.Close())
	s.a.Crash()
	for _, p := range s.Chunkservers {
		p.Resume()
	}
	s.fails("syncfs after a loss", syncfs(root), unix.EIO)
	s.must(syncfs(root))
	s.fails("rename of the lost file", unix.Renameat(int(dir.Fd()), "lost", int(dir.Fd()), "found"), unix.EIO)
	s.fails("fsync of the root", root.Sync(), unix.EIO)
}

func TestSyncOfTheRootReportsAFailedWriteBack(t *testing.T) {
	s := newScene(t, "-o", "io-timeout=1s")
	root, f := s.open(s.a, ".", unix.O_RDONLY), s.create("file", "old")
	memory := s.mapShared(f, 3)
	memory[0] = 'O'
	s.must(root.Sync())
	memory[1] = 'L'
	for _, p := range s.Chunkservers {
		p.Stop()
	}
	s.fails("fsync of the root", root.Sync(), unix.EIO)
	s.fails("syncfs", syncfs(root), unix.EIO)
	s.a.Kill()
}

func TestSyncOfTheRootKeepsPagesThatCannotBeDirty(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newSyncScene(t)
	s.must(os.WriteFile(filepath.Join(s.a.Path, "file"), []byte("text"), 0o644))
	root, f := s.open(s.a, ".", unix.O_RDONLY), s.open(s.a, "file", unix.O_RDONLY)
	s.mapShared(s.create("other", "text"), 4)[0]++
	s.reads(f, "text")
	s.must(errors.Join(root.Sync(), syncfs(root)))
	memory, err := unix.Mmap(int(f.Fd()), 0, 4, unix.PROT_READ, unix.MAP_SHARED)
	s.must(err)
	defer unix.Munmap(memory)
	var resident byte
	if _, _, errno := unix.Syscall(unix.SYS_MINCORE, uintptr(unsafe.Pointer(&memory[0])), 4, uintptr(unsafe.Pointer(&resident))); errno != 0 || resident&1 == 0 {
		t.Errorf("the page of a file that is only read has been dropped (%v)", errno)
	}
}

func TestSyncsLeaveTheMountIdle(t *testing.T) {
	t.Parallel()
	s := enter(t, smallCluster(t))
	s.run(`for step in : "mkdir $dir/a" "touch $dir/b; sync -f $dir" "sync -f $dir; rm $dir/b"; do
			mount -t distrifs $master $dir; eval "$step" || exit; umount -i $dir
		done
		mount -t distrifs $master $dir -o ro; sync -f $dir; umount -i $dir`)
}
