package coherence

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() { cluster.Register("store and write", storeAndWrite) }

// As in holetest of xfstests, one thread stores to each page of a mapping while another writes to it.
// The file has more pages than a mount keeps copies of, and snapshots keep recalling its lease. G3
func TestStoresBesideWritesSurviveSnapshots(t *testing.T) {
	for _, truncates := range []bool{false, true} {
		t.Run(fmt.Sprint("truncations ", truncates), func(t *testing.T) {
			checkStoresBesideWrites(t, truncates, func(c *cluster.Cluster, _ *cluster.Mount) {
				c.Tool("snapshot", "create", ":/", "s").Must()
				c.Tool("snapshot", "delete", ":/", "s").Must()
			})
		})
	}
}

func TestStoresBesideWritesSurviveRestarts(t *testing.T) { // G3
	checkStoresBesideWrites(t, false, func(_ *cluster.Cluster, m *cluster.Mount) {
		_, err := m.Restart()
		expect.NoError(t, err)
	})
}

const storeRounds = 3

func checkStoresBesideWrites(t *testing.T, truncates bool, event func(*cluster.Cluster, *cluster.Mount)) {
	cluster.NeedsLeases(t)
	c := cluster.Start(t, oneReplica)
	m := c.Mount("-o", "no-short-circuit")
	job := c.Job("store and write", m.Path, strconv.FormatBool(truncates))
	for round := 0; round < storeRounds && expect.PrintedOrEnded(t, job, cluster.JobLimit, pagesAreDirty(round)); round++ {
		event(c, m)
		job.Signal(syscall.SIGUSR1)
	}
	job.Must()
}

func pagesAreDirty(round int) string { return fmt.Sprintf("the pages of round %d are dirty\n", round) }

// storeAndWrite uses up the copies with the head of a file, and marks the pages of its tail again and
// again. A signal ends each round.
func storeAndWrite(args []string) error {
	const head, size, written, stored = 32 * mebibyte, 32*mebibyte + tailSize, pageSize / 4, pageSize / 2
	happened := make(chan os.Signal, 1)
	signal.Notify(happened, syscall.SIGUSR1)
	fd := mustOpen(args[0], "file", unix.O_RDWR|unix.O_CREAT|unix.O_EXCL)
	orPanic(unix.Ftruncate(fd, size))
	memory := mapShared(fd, size, unix.PROT_READ|unix.PROT_WRITE)
	lap := 0
	mark := func() []byte { return fmt.Appendf(nil, "%08d", lap) }
	markPages := func(truncates bool) error {
		var threads errgroup.Group
		lap++
		threads.Go(func() error {
			for at := head; at < size; at += pageSize {
				if before := string(memory[at+stored:][:8]); lap > 1 && before != fmt.Sprintf("%08d", lap-1) {
					return fmt.Errorf("page %d has %q in lap %d", at/pageSize, before, lap)
				}
				copy(memory[at+stored:], mark())
			}
			return nil
		})
		threads.Go(func() (err error) {
			for at := int64(head); at < size && err == nil; at += pageSize {
				if _, err = unix.Pwrite(fd, mark(), at+written); err == nil && truncates && at%mebibyte == 0 {
					err = unix.Ftruncate(fd, size+at)
				}
			}
			return err
		})
		return threads.Wait()
	}
	for round := range storeRounds {
		if bytes.Count(memory[:head], []byte{0}) != head {
			return errors.New("the head has changed")
		}
		err := markPages(false)
		fmt.Print(pagesAreDirty(round))
		for err == nil && len(happened) == 0 {
			err = markPages(args[1] == "true")
		}
		if err = errors.Join(err, unix.Msync(memory, unix.MS_SYNC)); err != nil {
			return fmt.Errorf("round %d: %w", round, err)
		}
		<-happened
		orPanic(unix.Madvise(memory, unix.MADV_DONTNEED))
		orPanic(unix.Fadvise(fd, 0, 0, unix.FADV_DONTNEED))
		tail := readRange(args[0], "file", head, tailSize)
		if got, want := bytes.Count(tail, mark()), 2*tailSize/pageSize; got != want {
			return fmt.Errorf("round %d: the file has %d of %d stores and writes", round, got, want)
		}
	}
	return errors.Join(unix.Munmap(memory), unix.Close(fd))
}
