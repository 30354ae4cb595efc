package coherence

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

func init() {
	cluster.Register("rotate a log", rotateLog)
	cluster.Register("map an emptied log", mapEmptiedLog)
}

// Each append after another mount's truncation makes the kernel's size too large. No reader gets zeros or an error
// for that, and no mapping stores zeros. G3, G5
func TestLogIsTruncatedElsewhere(t *testing.T) {
	cluster.NeedsLeases(t)
	t.Parallel()
	c := cluster.Start(t, oneReplica)
	here, there := c.Mount(), c.Mount()
	for _, name := range []string{"plain", "mapped"} {
		c.Job("rotate a log", here.Path, there.Path, name).Must()
	}
}

func rotateLog(args []string) error {
	const header, truncations = 64, 30
	runtime.GOMAXPROCS(64) // see runStress
	debug.SetGCPercent(-1)
	here, there, name := args[0], args[1], args[2]
	orPanic(os.WriteFile(here+"/"+name, bytes.Repeat([]byte{1}, header), 0o644))
	reader := mustOpen(here, name, unix.O_RDONLY) // before the file is shared, so it uses the page cache
	appender, rotator := mustOpen(here, name, unix.O_WRONLY|unix.O_APPEND), mustOpen(there, name, unix.O_WRONLY)

	rotating, stop := context.WithCancel(context.Background())
	group, ctx := errgroup.WithContext(rotating)
	repeat := func(step func() error) {
		group.Go(func() (err error) {
			for ; err == nil && ctx.Err() == nil; time.Sleep(rand.N(time.Millisecond)) {
				err = step()
			}
			return err
		})
	}
	record, buf := bytes.Repeat([]byte{2}, 200), make([]byte, 4*pageSize)
	repeat(func() error {
		_, err := unix.Write(appender, record[rand.N(len(record)):])
		return os.NewSyscallError("append", err)
	})
	repeat(func() error {
		n, err := unix.Pread(reader, buf, 0)
		if err == nil && (n < header || bytes.IndexByte(buf[:n], 0) >= 0) {
			err = fmt.Errorf("%d bytes, with the first zero at %d", n, bytes.IndexByte(buf[:n], 0))
		}
		return os.NewSyscallError("read", err)
	})
	stored, sync := byte(1), func() error { return nil }
	if name == "mapped" {
		memory := mapShared(mustOpen(here, name, unix.O_RDWR), pageSize, unix.PROT_READ|unix.PROT_WRITE)
		sync = func() error { return unix.Msync(memory, unix.MS_SYNC) }
		repeat(func() error {
			stored = stored%200 + 1
			memory[0] = stored
			return nil
		})
	}
	var err error
	for i := 0; i < truncations && err == nil && ctx.Err() == nil; i++ {
		time.Sleep(rand.N(40 * time.Millisecond))
		err = unix.Ftruncate(rotator, header)
	}
	stop()
	if err := errors.Join(err, group.Wait(), sync()); err != nil {
		return err
	}
	log, err := os.ReadFile(there + "/" + name)
	if err == nil && (log[0] != stored || bytes.IndexByte(log, 0) >= 0) {
		err = fmt.Errorf("the log begins with %d, want %d; its first zero is at %d", log[0], stored, bytes.IndexByte(log, 0))
	}
	return err
}

// A page beyond the end raises SIGBUS, whichever mount has truncated the file. G5
func TestMappingOfAnEmptiedLogShowsNoZeros(t *testing.T) {
	cluster.NeedsLeases(t)
	t.Parallel()
	c := cluster.Start(t, oneReplica)
	c.Job("map an emptied log", c.Mount().Path, c.Mount().Path).Must()
}

func mapEmptiedLog(mounts []string) error {
	const truncations, most = 150, 64 << 20
	runtime.GOMAXPROCS(64) // see runStress
	debug.SetGCPercent(-1)
	appender := mustOpen(mounts[0], "log", unix.O_WRONLY|unix.O_CREAT|unix.O_APPEND)
	record := bytes.Repeat([]byte{2}, 4*pageSize) // whole pages have no padding
	truncating, stop := context.WithCancel(context.Background())
	group, ctx := errgroup.WithContext(truncating)
	group.Go(func() (err error) {
		for ; err == nil && ctx.Err() == nil; time.Sleep(time.Millisecond) {
			_, err = unix.Write(appender, record)
		}
		return err
	})
	reader := mustOpen(mounts[1], "log", unix.O_RDONLY|unix.O_DIRECT)
	memory := mapShared(reader, most, unix.PROT_READ)
	endsInZero := func(size int64) (zero bool) {
		defer func() { _ = recover() }() // SIGBUS
		return memory[size-1] == 0
	}
	group.Go(func() (err error) {
		debug.SetPanicOnFault(true)
		for st := (unix.Stat_t{}); err == nil && ctx.Err() == nil; {
			if err = unix.Fstat(reader, &st); st.Size > 0 && st.Size <= most && endsInZero(st.Size) {
				return fmt.Errorf("the mapping shows a zero at %d", st.Size-1)
			}
		}
		return err
	})
	var err error
	for i := 0; i < truncations && err == nil && ctx.Err() == nil; i++ {
		time.Sleep(rand.N(20 * time.Millisecond))
		err = unix.Truncate(mounts[i%2]+"/log", 0)
	}
	stop()
	return errors.Join(err, group.Wait())
}
