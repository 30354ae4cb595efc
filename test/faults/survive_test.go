package faults

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("hold", hold)
	cluster.Register("lock", lockJob)
}

const recordSize, mappedRecords = 4096, 64

func record(round int) []byte { return fmt.Appendf(nil, "%*d\n", recordSize-1, round) }

// lock locks a file in the way that its name says.
func lock(f *os.File, wait bool) (err error) {
	how, command := unix.LOCK_EX|unix.LOCK_NB, unix.F_SETLK
	if wait {
		how, command = unix.LOCK_EX, unix.F_SETLKW
	}
	for err = unix.EINTR; err == unix.EINTR; { // Go's own signals interrupt it
		if filepath.Base(f.Name()) == "flock" {
			err = unix.Flock(int(f.Fd()), how)
		} else {
			err = unix.FcntlFlock(f.Fd(), command, &unix.Flock_t{Type: unix.F_WRLCK})
		}
	}
	return err
}

// lockJob takes a file and "wait" or "try". A try must find the lock held.
func lockJob(args []string) error {
	f, err := os.OpenFile(args[0], os.O_RDWR, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if args[1] == "wait" {
		return lock(f, true)
	}
	if err := lock(f, false); err != unix.EAGAIN {
		return fmt.Errorf("trying a lock that is held: %v", err)
	}
	return nil
}

// hold keeps files open, locked and mapped in a directory, and changes them until the stop file
// exists. It syncs rarely, so that a failover finds unsynced data and pending metadata operations.
// It prints the milliseconds that each round took.
func hold(args []string) error {
	if err := os.Chdir(args[0]); err != nil {
		return err
	}
	files := map[string]*os.File{}
	for _, name := range []string{"open", "unlinked", "mapped", "flock", "fcntl"} {
		f, err := os.Create(name)
		if err != nil {
			return err
		}
		files[name] = f
	}
	err := errors.Join(os.Remove("unlinked"), lock(files["flock"], true), lock(files["fcntl"], true),
		files["mapped"].Truncate(mappedRecords*recordSize), os.Mkdir("pending", 0o755))
	if err != nil {
		return err
	}
	mapping, err := unix.Mmap(int(files["mapped"].Fd()), 0, mappedRecords*recordSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return err
	}
	var written []byte
	for round := 0; ; round++ {
		if _, err := os.Stat(args[1]); err == nil {
			break
		}
		began := time.Now()
		data, name := record(round), fmt.Sprint("pending/", round)
		written = append(written, data...)
		copy(mapping[round%mappedRecords*recordSize:], data)
		_, openErr := files["open"].Write(data)
		_, unlinkedErr := files["unlinked"].Write(data)
		err := errors.Join(openErr, unlinkedErr, os.Mkdir("pending/new", 0o755), os.Symlink(strconv.Itoa(round), "pending/new/link"),
			os.Rename("pending/new/link", name), os.Remove("pending/new"))
		if round%16 == 15 {
			err = errors.Join(err, unix.Msync(mapping, unix.MS_SYNC), wantContent(files["unlinked"], written))
		}
		if err != nil {
			return err
		}
		fmt.Println(time.Since(began).Milliseconds())
		time.Sleep(20 * time.Millisecond) // bounds the space used
	}
	err = errors.Join(wantContent(files["unlinked"], written), unix.Munmap(mapping))
	for _, f := range files {
		err = errors.Join(err, f.Sync(), f.Close())
	}
	return err
}

// wantContent reads from the chunkservers, not from a cache.
func wantContent(f *os.File, want []byte) error {
	if err := errors.Join(f.Sync(), unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED)); err != nil {
		return err
	}
	direct, err := os.OpenFile(fmt.Sprint("/proc/self/fd/", f.Fd()), os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer direct.Close()
	got := make([]byte, len(want)+1)
	if n, err := direct.ReadAt(got, 0); !bytes.Equal(got[:n], want) {
		return fmt.Errorf("%s: read %d bytes (%v) that are not the %d written", f.Name(), n, err, len(want))
	}
	return nil
}

func TestProgramsKeepTheirStateThroughFailovers(t *testing.T) {
	cluster.WithRaceDetector(t)
	t.Parallel()
	o := group()
	o.Network = newNetwork(t)
	c := cluster.Start(t, o)
	first, second := c.Mount(), c.Mount()
	stop := filepath.Join(c.Dir, "stop")
	c.Shell(first.Path, "mkdir held")
	holder, load := c.Job("hold", filepath.Join(first.Path, "held"), stop), c.Load(second)
	rounds := func() int { return strings.Count(holder.Output(), "\n") }
	progress := func() {
		t.Helper()
		goal := rounds() + 17
		cluster.Until(t, cluster.StartLimit, "the holder progresses", func() error {
			if holder.Done() {
				t.Fatal(holder.Must())
			}
			if n := rounds(); n < goal {
				return fmt.Errorf("at round %d", n)
			}
			return nil
		})
		load.Progress()
	}
	progress()
	locks := []string{filepath.Join(second.Path, "held/flock"), filepath.Join(second.Path, "held/fcntl")}
	var waiters []*cluster.Job
	for _, path := range locks {
		waiter := c.Job("lock", path, "wait")
		cluster.Until(t, cluster.StopLimit, "a waiter blocks", waiter.Blocked)
		waiters = append(waiters, waiter)
	}

	deaf := cluster.Failover{Name: "one-way partition", Strike: func(_ *cluster.Cluster, p *cluster.Process) func() {
		o.Network.Cut(t, nil, p.Host)
		return func() { o.Network.Mend(t, nil, p.Host) }
	}}
	for _, f := range append([]cluster.Failover{deaf}, cluster.Failovers...) {
		before := rounds()
		undo := c.FailOver(f)
		for _, try := range []*cluster.Job{c.Job("lock", locks[0], "try"), c.Job("lock", locks[1], "try")} {
			try.Must()
		}
		progress()
		undo()
		longest := 0
		for _, line := range strings.Fields(holder.Output())[before:] {
			took, _ := strconv.Atoi(line) // progress reports an error
			longest = max(longest, took)
		}
		t.Logf("%s: the longest round took %d ms", f.Name, longest)
		for _, waiter := range waiters {
			if waiter.Done() {
				t.Fatalf("after %s, a waiter for a held lock ended: %s", f.Name, waiter.Output())
			}
		}
	}

	expect.NoError(t, os.WriteFile(stop, nil, 0o644))
	holder.Must()
	for _, waiter := range waiters {
		waiter.Must()
	}
	c.Shell(filepath.Join(second.Path, "held"), fmt.Sprintf(`last=%d kept=%d
		records() { printf '%%%dd\n' "$@"; }
		records $(seq 0 $last) | cmp - open
		records $(seq $((last - kept + 1)) $last) | cmp - <(LC_ALL=C sort mapped)
		diff <(seq 0 $last | sed 's/.*/& &/') <(find pending -mindepth 1 -printf '%%f %%l\n' | sort -n)
		test ! -e unlinked`, rounds()-1, mappedRecords, recordSize-1))
	finish(t, c, load)
}
