package mounting

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/test/cluster"
)

// pauseChunkservers keeps written data in the mount's buffer.
func (s *scene) pauseChunkservers() (resume func()) {
	for _, p := range s.Chunkservers {
		p.Pause()
	}
	return func() {
		for _, p := range s.Chunkservers {
			p.Resume()
		}
	}
}

func TestCrashBreaksOnlyWhatHadSomethingToLose(t *testing.T) {
	s := newScene(t)
	clean, unlinked, synced := s.create("clean", "clean"), s.create("unlinked", "unlinked"), s.create("synced", "")
	dirty, locked, unlocked := s.create("dirty", "old"), s.create("locked", "locked"), s.create("unlocked", "unlocked")
	beside, syncer := s.open(s.a, "dirty", unix.O_RDONLY), s.open(s.a, "dirty", unix.O_RDWR)
	s.must(os.Remove(s.a.Path + "/unlinked"))
	s.write(synced, 0, "synced")
	s.must(unix.Fdatasync(int(synced.Fd())))
	s.must(tryFlock(locked))
	s.must(errors.Join(lockRange(unlocked, unix.F_WRLCK), lockRange(unlocked, unix.F_UNLCK)))
	s.must(os.Mkdir(s.a.Path+"/dir", 0o755))
	dir := s.open(s.a, "dir", unix.O_RDONLY)
	resume := s.pauseChunkservers()
	s.write(dirty, 1<<30, "lost")
	s.a.Crash()
	resume()

	for range 2 { // the verdicts outlast a restart
		for _, f := range []*os.File{clean, unlinked, synced, locked, unlocked} {
			s.reads(f, f.Name())
			s.write(f, 0, f.Name())
			s.must(f.Sync())
		}
		s.reads(beside, "old")
		s.must(dir.Sync())
		s.restart()
	}
	s.fails("the first fsync of the file", syncer.Sync(), unix.EIO)
	s.must(syncer.Sync())
	_, err := dirty.WriteAt([]byte("x"), 0)
	s.fails("write", err, unix.EIO)
	s.fails("fsync", dirty.Sync(), unix.EIO)
	s.fails("close", dirty.Close(), unix.EIO)
	s.must(s.create("dirty", "again").Sync())
	s.must(s.open(s.a, ".", unix.O_RDONLY).Sync())
}

func TestDataSavedInTheBackgroundIsNoLoss(t *testing.T) {
	s := newScene(t)
	f := s.create("file", "")
	s.write(f, 0, "text")
	s.holds(s.b, "file", "text")
	s.awaitSaved()
	s.a.Crash()
	s.must(f.Sync())
}

// Calls that the mount has completed by itself are replayed from the journal. G2
func TestCrashLosesNoAcknowledgedName(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newScene(t)
	dir, long := s.a.Path+"/dir", strings.Repeat("t", 4000)
	s.must(os.Mkdir(dir, 0o755))
	for i := range 40 { // until it has the lease and reserved inodes
		s.must(os.Mkdir(fmt.Sprint(dir, "/old", i), 0o755))
	}
	s.must(s.open(s.a, "dir", unix.O_RDONLY).Sync())
	s.Master.Pause()
	s.must(errors.Join(os.Mkdir(dir+"/made", 0o755), os.Symlink(long, dir+"/made/link"), os.Rename(dir+"/old39", dir+"/renamed"),
		unix.Rmdir(dir+"/old38"), os.Chmod(dir+"/made", 0o700)))
	s.Master.Kill() // with what it has not read
	s.a.Crash()
	s.a.Crash()
	s.Master.Launch()
	s.WaitAlive()
	s.must(s.open(s.a, ".", unix.O_RDONLY).Sync())
	if got := s.Shell(s.b.Path+"/dir", "stat -c %a made; readlink made/link; ls -d renamed old3?"); got !=
		"700\n"+long+"\nold30\nold31\nold32\nold33\nold34\nold35\nold36\nold37\nrenamed\n" {
		t.Errorf("after the crash: %.300s", strings.Replace(got, long, "LINK", 1))
	}
}

// The worker cannot exit while its invalidation waits for a READ that it has not answered.
func TestCrashWithAWorkerStuckInTheKernel(t *testing.T) {
	s := newScene(t, "-o", "no-short-circuit,no-leases")
	s.Shell(s.b.Path, "seq 100000 >file; sync file")
	locker := s.open(s.a, "file", unix.O_RDONLY)
	resume := s.pauseChunkservers()
	reader := s.Command(s.a.Path, "tail", "-n", "1", "file")
	cluster.Until(t, cluster.StopLimit, "the reader waits", reader.Blocked)
	s.must(os.Chmod(s.b.Path+"/file", 0o600))
	locked := make(chan error, 1)
	go func() { locked <- tryFlock(locker) }() // a lock on a file that has changed drops its pages
	worker := s.a.Worker()
	cluster.Until(t, cluster.StopLimit, "the worker waits for the page", func() error {
		threads, _ := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", worker))
		for _, path := range threads {
			if stat, _ := os.ReadFile(path); strings.Contains(string(stat), ") D") {
				return nil
			}
		}
		return errors.New("no thread is in state D")
	})
	s.a.Crash()
	resume()
	if out := reader.Must(); out != "100000\n" {
		t.Errorf("the read across the crash gave %q", out)
	}
	s.must(<-locked)
}

// The kernel drops the error of the close at a program's exit.
func TestLossOutlivesAWriterThatExits(t *testing.T) {
	s := newScene(t)
	closed := s.create("closed", "")
	resume := s.pauseChunkservers()
	writer := s.Job("write and wait", s.a.Path+"/exited")
	cluster.Until(t, cluster.StartLimit, "it has written", func() error {
		if writer.Output() == "" {
			return errors.New("not yet")
		}
		return nil
	})
	s.write(closed, 0, "lost")
	s.a.Crash()
	resume()
	s.fails("close", closed.Close(), unix.EIO)
	writer.Kill()
	s.restart()
	s.must(s.open(s.a, "closed", unix.O_RDONLY).Sync())
	s.fails("the first fsync", s.open(s.a, "exited", unix.O_RDONLY).Sync(), unix.EIO)
	s.must(s.open(s.a, ".", unix.O_RDONLY).Sync())
}

func init() {
	cluster.Register("write and wait", func(args []string) error {
		fd, err := unix.Open(args[0], unix.O_CREAT|unix.O_WRONLY, 0o644)
		if err == nil {
			_, err = unix.Write(fd, []byte("lost"))
		}
		fmt.Println(err)
		time.Sleep(time.Hour)
		return nil
	})
}

func TestUnmountAfterACrashNeedsNoServerIfAllIsSaved(t *testing.T) {
	s := newScene(t)
	s.Master.Kill()
	s.a.Crash()
	s.a.Stop()
}

func TestUnmountReportsALossThatNobodySaw(t *testing.T) {
	s := newScene(t)
	f := s.create("file", "")
	resume := s.pauseChunkservers()
	s.write(f, 0, "lost")
	s.a.Crash()
	resume()
	_, err := os.Stat(s.a.Path + "/file")
	s.must(err)
	s.a.Signal(syscall.SIGTERM)
	if code := s.a.Wait(cluster.StopLimit); code != 1 || !strings.Contains(s.a.Output(), "could not be flushed") {
		t.Errorf("exit code %d: %s", code, s.a.Output())
	}
}

// To its caller, the process of distrifs-mount -f is the mount.
func TestForegroundProcessStandsForTheMount(t *testing.T) {
	s := newScene(t)
	s.restart()
	s.a.Pause() // waits for the worker
	s.a.Resume()
	s.must(s.create("file", "text").Close())
	s.must(syscall.Kill(s.a.Worker(), syscall.SIGTERM))
	if code := s.a.Wait(cluster.StopLimit); code != 0 {
		t.Errorf("exit code %d after SIGTERM to the worker", code)
	}
	s.a.Launch()
	s.a.WaitReady()
	s.a.Crash()
	s.holds(s.a, "file", "text")
	s.a.Pause()
	s.a.Kill()
	cluster.Until(t, cluster.StopLimit, "the mount is dead", func() error {
		if err := unix.Statfs(s.a.Path, new(unix.Statfs_t)); err != unix.ENOTCONN {
			return fmt.Errorf("statfs: %v", err)
		}
		return nil
	})
}

func TestBackgroundMountOutlivesEitherProcess(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Memory: true, MasterArgs: longLeases})
	m := c.NewMount()
	c.Command(c.Dir, "env", "DISTRIFS_CREDENTIALS_PATH="+m.Credentials, cluster.Binary(t, "distrifs-mount"), "--log-file", "relative.log", c.MasterList(), m.Path).Must()
	keeperOf := func() (pid int) {
		fmt.Sscan(c.Shell("/", fmt.Sprintf(`for p in $(pgrep -f -- ' %s$'); do ! grep -qs 'ROLE=[fsr]' /proc/$p/environ && echo $p || true; done`, m.Path)), &pid)
		return pid
	}
	for round := range 2 {
		keeper := keeperOf()
		if err := syscall.Kill(keeper, syscall.SIGKILL); keeper == 0 || err != nil {
			t.Fatal(keeper, err)
		}
		cluster.Until(t, cluster.StartLimit, "there is another keeper", func() error {
			if log, _ := os.ReadFile(c.Dir + "/relative.log"); strings.Count(string(log), "keeper has died") <= round {
				return fmt.Errorf("the log is %s", log)
			}
			return nil
		})
		worker, known := fusefs.ServingPID(m.Path)
		if !known || syscall.Kill(worker, syscall.SIGKILL) != nil {
			t.Fatalf("no worker: %d", worker)
		}
		c.Shell(m.Path, "echo text >file; sync file")
	}
	c.Shell("/", "umount "+m.Path)
	cluster.Until(t, cluster.StopLimit, "all processes have ended", func() error {
		if pid := keeperOf(); pid != 0 {
			return fmt.Errorf("keeper %d is left", pid)
		}
		return nil
	})
}

// G1, for a file that stays open while its worker is replaced.
func TestSuccessorReportsAPowerLossOfTheChain(t *testing.T) {
	for name, replace := range map[string]func(*scene){"crash": func(s *scene) { s.a.Crash() }, "restart": (*scene).restart} {
		t.Run(name, func(t *testing.T) {
			s := newScene(t)
			unsynced, synced := s.open(s.a, "unsynced", unix.O_CREAT|unix.O_RDWR), s.open(s.a, "synced", unix.O_CREAT|unix.O_RDWR)
			s.write(synced, 0, "text")
			s.must(synced.Sync())
			s.write(unsynced, 0, "text")
			fd, err := unix.Dup(int(unsynced.Fd()))
			s.must(err)
			s.must(unix.Close(fd)) // saves the data

			s.pauseChunkservers() // so that none syncs when another dies
			for _, p := range s.Chunkservers {
				p.Kill()
			}
			for _, p := range s.Chunkservers {
				s.must(os.WriteFile(p.Dir+"/boot", []byte("earlier-boot\n"), 0o600))
				p.Launch()
			}
			s.WaitAlive()
			replace(s)
			s.reads(unsynced, "text") // waits until the chain has recovered

			s.fails("the first fsync", unsynced.Sync(), unix.EIO)
			s.must(unsynced.Sync())
			s.must(synced.Sync())
		})
	}
}
