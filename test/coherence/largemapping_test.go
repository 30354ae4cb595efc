package coherence

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"testing"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("store across an event", storeAcrossEvent)
	cluster.Register("write gaps", writeGaps)
	cluster.Register("fill mapped rows", fillMappedRows)
}

const (
	mebibyte = 1 << 20

	// The mapping stores to the tail of each file, except for one byte in every gapSpacing.
	tailSize   = 2 * mebibyte
	gapSpacing = 16 * pageSize
)

// leaseEvents make a mount give up or lose its leases on the files "large" and "small".
var leaseEvents = map[string]func(c *cluster.Cluster, other *cluster.Mount){
	"chmod": func(c *cluster.Cluster, other *cluster.Mount) { c.Shell(other.Path, "chmod g+w large small") },
	"read":  func(c *cluster.Cluster, other *cluster.Mount) { c.Shell(other.Path, "tail -c 1 large small") },
	"write": func(c *cluster.Cluster, other *cluster.Mount) {
		c.Job("write gaps", other.Path).Must()
	},
	"master restart": func(c *cluster.Cluster, _ *cluster.Mount) {
		for _, master := range c.Masters {
			master.Kill()
		}
		for _, master := range c.Masters {
			master.Launch()
		}
		c.WaitMasters()
	},
	"masters transfer": func(c *cluster.Cluster, _ *cluster.Mount) { c.FailOver(cluster.TransferLeader)() },
}

// A program has read more through a mapping than a mount could keep copies of. Its unflushed
// stores, to that file and to another, survive every event that ends a lease. G3
func TestLargeMappingKeepsItsStores(t *testing.T) {
	for event := range leaseEvents {
		t.Run(event, func(t *testing.T) { checkLargeMapping(t, event, "dense", (*cluster.Cluster).Mount) })
	}
	t.Run("write, pid namespace", func(t *testing.T) {
		checkLargeMapping(t, "write", "dense", hiddenMapper(t))
	})
}

func TestHugeSparseMappingKeepsItsStores(t *testing.T) { // G3
	testsize.Long(t)
	for _, event := range []string{"chmod", "masters transfer"} {
		t.Run(event, func(t *testing.T) { checkLargeMapping(t, event, "sparse", (*cluster.Cluster).Mount) })
	}
}

func checkLargeMapping(t *testing.T, event, layout string, mount mounter) {
	t.Parallel()
	cluster.NeedsLeases(t)
	options := oneReplica
	if event == "masters transfer" {
		options.Masters = 3
	}
	options.MasterArgs = shippedLease
	c := cluster.Start(t, options)
	a, b := mount(c), c.Mount()
	job := c.Job("store across an event", a.Path, b.Path, layout, event)
	expect.PrintedOrEnded(t, job, cluster.JobLimit, "stored")
	leaseEvents[event](c, b)
	job.Signal(syscall.SIGUSR1)
	job.Must()
}

func storeAcrossEvent(args []string) error {
	const step = 50 * mebibyte
	here, there, sparse, event := args[0], args[1], args[2] == "sparse", args[3]
	happened := make(chan os.Signal, 1)
	signal.Notify(happened, syscall.SIGUSR1)

	size, background := int64(80*mebibyte), byte('.')
	if sparse {
		size, background = 3<<30, 0
	}
	memory := map[string][]byte{}
	for name, size := range map[string]int64{"large": size, "small": tailSize} {
		fd := mustOpen(here, name, unix.O_RDWR|unix.O_CREAT)
		orPanic(unix.Ftruncate(fd, size))
		if !sparse {
			orPanic(os.WriteFile(filepath.Join(here, name), bytes.Repeat([]byte{background}, int(size)), 0o644))
		}
		memory[name] = mapShared(fd, int(size), unix.PROT_READ|unix.PROT_WRITE)
		readRange(there, name, 0, 1) // shares the file
	}

	large, fd := memory["large"], mustOpen(here, "large", unix.O_RDONLY)
	for start := 0; start < len(large) && start/mebibyte < 2100; start += step {
		part := large[start:min(start+step, len(large))]
		for i := 0; i < len(part); i += pageSize {
			if part[i] != background {
				return fmt.Errorf("byte %d is %q", start+i, part[i])
			}
		}
		if sparse { // keeps the test's memory small
			orPanic(unix.Madvise(part, unix.MADV_DONTNEED))
			orPanic(unix.Fadvise(fd, int64(start), step, unix.FADV_DONTNEED))
		}
	}
	stores := bytes.Repeat([]byte("x"), gapSpacing-1)
	for _, m := range memory {
		for gap := len(m) - tailSize; gap < len(m); gap += gapSpacing {
			copy(m[gap+1:], stores)
		}
	}
	fmt.Println("stored")
	<-happened

	gap := []byte{background}
	if event == "write" {
		gap[0] = 'w'
	}
	want := bytes.Repeat(append(gap, stores...), tailSize/gapSpacing)
	c := &check{}
	for name, m := range memory {
		c.done(unix.Msync(m, unix.MS_SYNC), "msync "+name)
		for view, got := range map[string][]byte{
			"the other mount": readRange(there, name, int64(len(m)-tailSize), tailSize),
			"the mapping":     m[len(m)-tailSize:],
		} {
			c.that(bytes.Equal(got, want), "%s: %s has %d stored bytes and %d of %q, want %d and %d", name, view,
				bytes.Count(got, stores[:1]), bytes.Count(got, gap), gap, bytes.Count(want, stores[:1]), bytes.Count(want, gap))
		}
	}
	return c.err()
}

// writeGaps writes to pages that are dirty in the other mount's mapping.
func writeGaps(mounts []string) error {
	for _, name := range []string{"large", "small"} {
		fd := mustOpen(mounts[0], name, unix.O_WRONLY)
		size, err := unix.Seek(fd, 0, io.SeekEnd)
		orPanic(err)
		for gap := size - tailSize; gap < size; gap += gapSpacing {
			_, err := unix.Pwrite(fd, []byte("w"), gap)
			orPanic(err)
		}
		orPanic(unix.Close(fd))
	}
	return nil
}

func readRange(dir, name string, offset int64, n int) []byte {
	f, err := os.Open(filepath.Join(dir, name))
	orPanic(err)
	defer f.Close()
	data := make([]byte, n)
	_, err = f.ReadAt(data, offset)
	orPanic(err)
	return data
}

// Two mounts fill alternate batches of rows of an 80 MB array through mappings. Batches share
// pages, but no byte has two writers. Only the first mount calls msync. G3
func TestMappedRowsOfTwoMountsAreAllStored(t *testing.T) {
	testsize.Long(t)
	t.Parallel()
	cluster.NeedsLeases(t)
	c := cluster.Start(t, oneReplica)
	c.Job("fill mapped rows", c.Mount().Path, hiddenMapper(t)(c).Path).Must()
}

func fillMappedRows(mounts []string) error {
	const rowSize, rowCount, batch = 3000, 27008, 32
	row := func(r int) []byte { return bytes.Repeat([]byte{byte(1 + r%255)}, rowSize) }
	var fds []int
	var memory [][]byte
	for rank, mount := range mounts {
		fds = append(fds, mustOpen(mount, "array", unix.O_RDWR|unix.O_CREAT))
		if rank == 0 {
			orPanic(unix.Ftruncate(fds[0], rowSize*rowCount))
		}
		memory = append(memory, mapShared(fds[rank], rowSize*rowCount, unix.PROT_READ|unix.PROT_WRITE))
	}
	onBoth := func(work func(rank int) error) error {
		var group errgroup.Group
		for rank := range mounts {
			group.Go(func() error { return work(rank) })
		}
		return group.Wait()
	}
	c := &check{}
	for first := 0; first < rowCount; first += 2 * batch {
		orPanic(onBoth(func(rank int) error {
			for r := first + rank*batch; r < first+(rank+1)*batch; r++ {
				copy(memory[rank][r*rowSize:], row(r))
			}
			return nil
		}))
	}
	c.done(unix.Msync(memory[0], unix.MS_SYNC), "msync")
	c.done(onBoth(func(rank int) error { return unix.Munmap(memory[rank]) }), "munmap")
	c.done(onBoth(func(rank int) error { return unix.Close(fds[rank]) }), "close")
	for _, mount := range mounts {
		data, wrong := readRange(mount, "array", 0, rowSize*rowCount), 0
		for r := range rowCount {
			if !bytes.Equal(data[r*rowSize:][:rowSize], row(r)) {
				wrong++
			}
		}
		c.that(wrong == 0, "%s reads %d wrong rows", filepath.Base(mount), wrong)
	}
	return c.err()
}
