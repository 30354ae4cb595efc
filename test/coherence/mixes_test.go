package coherence

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("mix calls", mixCalls) }

// Calls that hold the inode's lock meet growths that wait for that lock, here or on the other mount. Such a
// wait ends with a warning. G3
func TestMixedCallsNeverWaitForEachOther(t *testing.T) {
	testsize.Timers(t)
	eachMapper(t, func(c *cluster.Cluster, mount mounter) {
		a, b := mount(c), mount(c)
		c.Job("mix calls", a.Path, b.Path).Must()
		if log := a.Output() + b.Output(); strings.Contains(log, "has not consumed its reply") {
			t.Errorf("a wait has given up:\n%s", log)
		}
	})
}

func mixCalls(mounts []string) error {
	runtime.GOMAXPROCS(64) // see runStress
	debug.SetGCPercent(-1)
	return cmp.Or(mixAppends(mounts), mixTruncations(mounts))
}

// runTogether runs all steps at once, each for a few seconds and at least ten times.
func runTogether(steps ...func() error) error {
	group, ctx := errgroup.WithContext(context.Background())
	end := time.Now().Add(4 * time.Second)
	for i, step := range steps {
		group.Go(func() error {
			for n := 0; (n < 10 || time.Now().Before(end)) && ctx.Err() == nil; n++ {
				if err := step(); err != nil && err != unix.EINTR { // beside another mount's resize
					return fmt.Errorf("step %d, round %d: %w", i, n, err)
				}
				time.Sleep(rand.N(3 * time.Millisecond))
			}
			return nil
		})
	}
	return group.Wait()
}

// changeAttributes returns a step whose calls hold the inode's lock.
func changeAttributes(mount, name string) func() error {
	path, fd := mount+"/"+name, mustOpen(mount, name, unix.O_RDWR)
	calls := []func() error{
		func() error { return unix.Chmod(path, 0o644|rand.N[uint32](2)<<1) },
		func() error { return unix.UtimesNano(path, nil) },
		func() error { return cmp.Or(unix.Link(path, path+".link"), unix.Unlink(path+".link")) },
		func() error { return unix.Setxattr(path, "user.a", []byte{1}, 0) },
		func() error { return unix.Fallocate(fd, unix.FALLOC_FL_KEEP_SIZE, 0, pageSize) },
		func() error { return unix.Fsync(fd) },
	}
	return func() error { return calls[rand.N(len(calls))]() }
}

func mixAppends(mounts []string) error {
	orPanic(os.WriteFile(mounts[0]+"/log", nil, 0o644))
	steps, written := []func() error{changeAttributes(mounts[1], "log")}, make([]int, 4)
	for i, flags := range []int{unix.O_WRONLY | unix.O_APPEND, unix.O_RDWR | unix.O_APPEND, unix.O_RDWR, unix.O_RDWR} {
		writer, reader := mustOpen(mounts[i%2], "log", flags), mustOpen(mounts[i%2], "log", unix.O_RDONLY)
		steps = append(steps, func() error {
			n, err := byPwritev2(writer, bytes.Repeat([]byte{byte(1 + i)}, 1+rand.N(3000)), 0, unix.RWF_APPEND)
			if err == nil {
				written[i] += n
			}
			return err
		})
		buf := make([]byte, pageSize)
		steps = append(steps, func() error {
			end, err := unix.Seek(reader, 0, io.SeekEnd)
			if err != nil {
				return err
			}
			n, err := unix.Pread(reader, buf, max(0, end-pageSize/2))
			if bytes.IndexByte(buf[:max(n, 0)], 0) >= 0 {
				return fmt.Errorf("a zero near %d", end)
			}
			return err
		})
	}
	if err := runTogether(steps...); err != nil {
		return err
	}
	log, err := os.ReadFile(mounts[0] + "/log")
	for i, want := range written {
		if got := bytes.Count(log, []byte{byte(1 + i)}); got != want {
			return fmt.Errorf("the log has %d of writer %d's %d bytes (%v)", got, i, want, err)
		}
	}
	return nil
}

func mixTruncations(mounts []string) error {
	const kept = 4 * pageSize
	orPanic(os.WriteFile(mounts[0]+"/mapped", make([]byte, kept), 0o644))
	fd := mustOpen(mounts[0], "mapped", unix.O_RDWR)
	steps := []func() error{
		changeAttributes(mounts[1], "mapped"),
		func() error { return unix.Ftruncate(fd, kept+[]int64{0, 600, 14000}[rand.N(3)]) },
	}
	want := make([]byte, kept)
	for i, mount := range mounts {
		memory := mapShared(mustOpen(mount, "mapped", unix.O_RDWR), kept, unix.PROT_READ|unix.PROT_WRITE)
		steps = append(steps, func() error {
			at := rand.N(kept/pageSize)*pageSize + i
			want[at]++
			memory[at] = want[at]
			return unix.Msync(memory, unix.MS_SYNC)
		})
	}
	if err := runTogether(steps...); err != nil {
		return err
	}
	if got, err := os.ReadFile(mounts[1] + "/mapped"); !bytes.HasPrefix(got, want) {
		return fmt.Errorf("the file lacks a store (%v)", err)
	}
	return nil
}
