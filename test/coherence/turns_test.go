package coherence

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

func init() { cluster.Register("take turns", takeTurns) }

// One thread uses a file through two mounts, whose kernels often have a stale size. Each call acts as on a
// local file. G3
func TestMountsThatTakeTurnsShareOneFile(t *testing.T) {
	seeds := strconv.Itoa(testsize.Seeds(t, 3, 60))
	eachMapper(t, func(c *cluster.Cluster, mount mounter) {
		c.Job("take turns", mount(c).Path, mount(c).Path, seeds).Must()
	})
}

// A turn is one call. Even descriptors are on the first mount.
type turn struct {
	call         string
	fd, size, at int
}

// turns is a file and what it must hold.
type turns struct {
	paths      [2]string
	fds, flags [4]int
	readers    [2]int
	want       []byte
	random     *rand.ChaCha8
}

func takeTurns(args []string) error {
	const page = 4096
	c := &check{}
	play := func(name string, size int, flags [4]int, script []turn) {
		f := &turns{paths: [2]string{args[0] + "/" + name, args[1] + "/" + name}, flags: flags, random: rand.NewChaCha8([32]byte{})}
		f.want = f.data(size)
		orPanic(os.WriteFile(f.paths[0], f.want, 0o644))
		for i := range f.fds {
			f.fds[i] = mustOpen("/", f.paths[i%2], flags[i])
		}
		f.readers = [2]int{mustOpen("/", f.paths[0], unix.O_RDONLY), mustOpen("/", f.paths[1], unix.O_RDONLY)}
		var taken []string
		var err error
		for _, t := range append(script, turn{call: "read"}, turn{call: "read", fd: 1}) {
			if taken, err = append(taken, fmt.Sprint(t)), f.take(t); err != nil {
				break
			}
		}
		c.that(err == nil, "%s, of %d bytes and with flags %#o: %v after\n%s", name, size, flags, err, strings.Join(taken, "\n"))
		for _, fd := range append(f.fds[:], f.readers[:]...) {
			orPanic(unix.Close(fd))
		}
	}
	cached := [4]int{unix.O_RDWR, unix.O_RDWR, unix.O_WRONLY, unix.O_WRONLY}
	for name, script := range map[string][]turn{
		"an append begins in a partial page beyond the end": {
			{"read", 0, 0, 0}, {"allocate", 0, 100, 2 * page}, {"truncate", 1, 0, page}, {"append", 0, 3 * page, 0},
		},
		"a file grows, but not to the kernel's size": {
			{"allocate", 1, page, 3 * page}, {"send", 1, 0, 0}, {"truncate", 0, 0, 2 * page},
			{"append", 3, 32 * page, 0}, {"append", 2, page, 0}, {"seek", 1, 0, 0},
		},
		"a seek drops the page of an earlier truncation": {
			{"truncate", 1, 0, 0}, {"stat", 0, 0, 0}, {"truncate", 0, 0, page}, {"truncate", 1, 0, 100}, {"seek", 0, 0, 0},
		},
	} {
		play(name, page, cached, script)
	}

	seeds, err := strconv.Atoi(args[2])
	orPanic(err)
	for seed := range seeds {
		r := rand.New(rand.NewPCG(uint64(seed), 0))
		sizes := oneOf(r, []int{page, 2 * page, 32 * page, 257 * page, page, 100}, []int{1, 100, page, 5000, 200000})
		var flags [4]int
		for i := range flags {
			flags[i] = oneOf(r, unix.O_WRONLY, unix.O_RDWR, unix.O_RDWR, unix.O_RDWR|unix.O_DIRECT, unix.O_RDWR|unix.O_APPEND)
		}
		var script []turn
		for range 25 {
			call := oneOf(r, "append", "append", "append", "append", "write", "write", "truncate", "empty", "allocate",
				"copy", "stat", "seek", "read", "reopen", "send", "send", "store")
			script = append(script, turn{call, r.IntN(4), oneOf(r, sizes...), oneOf(r, 0, oneOf(r, sizes...), 1<<20)})
		}
		play(fmt.Sprint("seed ", seed), oneOf(r, 0, oneOf(r, sizes...)), flags, script)
	}
	return c.err()
}

func oneOf[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func (f *turns) data(size int) []byte {
	data := make([]byte, size)
	_, _ = f.random.Read(data)
	return data
}

func (f *turns) put(at int, data []byte) {
	f.want = append(f.want, make([]byte, max(0, at+len(data)-len(f.want)))...)
	copy(f.want[at:], data)
}

// write repeats what a hidden caller's write has left.
func (f *turns) write(fd int, data []byte, at, flags int) error {
	for refusals := 0; len(data) > 0; {
		n, err := byPwritev2(fd, data, int64(at), flags)
		if err == nil {
			data, at = data[n:], at+n
		} else if refusals++; err != unix.EINTR || refusals > 10000 {
			return err
		}
	}
	return nil
}

func (f *turns) hasSize(size int64, err error) error {
	if err == nil && size != int64(len(f.want)) {
		return fmt.Errorf("the size is %d, want %d", size, len(f.want))
	}
	return err
}

func (f *turns) isIn(fd int) error {
	got := make([]byte, len(f.want)+10)
	n, err := unix.Pread(fd, got, 0)
	if err = f.hasSize(int64(n), err); err == nil && !bytes.Equal(got[:n], f.want) {
		at := 0
		for got[at] == f.want[at] {
			at++
		}
		return fmt.Errorf("byte %d is %d, want %d", at, got[at], f.want[at])
	}
	return err
}

func (f *turns) take(t turn) (err error) {
	debug.SetPanicOnFault(true)
	defer func() {
		if cause := recover(); cause != nil {
			err = fmt.Errorf("%v", cause)
		}
	}()
	fd, flags, path, end := f.fds[t.fd], f.flags[t.fd], f.paths[t.fd%2], len(f.want)
	at, data := min(t.at, end), f.data(t.size) // a hidden caller's append could fall into an unsynced hole
	switch t.call {
	case "append":
		f.put(end, data)
		return f.write(fd, data, 0, unix.RWF_APPEND)
	case "write":
		if flags&unix.O_APPEND != 0 {
			at = end
		}
		f.put(at, data)
		return f.write(fd, data, at, 0)
	case "copy":
		if flags&unix.O_APPEND != 0 {
			return nil
		}
		f.put(at, data)
		orPanic(os.WriteFile(path+".source", data, 0o644))
		from := mustOpen("/", path+".source", unix.O_RDONLY)
		defer unix.Close(from)
		for n, off := 1, int64(at); n > 0 && err == nil; {
			n, err = unix.CopyFileRange(from, nil, fd, &off, len(data), 0)
		}
		return err
	case "truncate":
		f.put(t.at, nil)
		f.want = f.want[:t.at]
		if err = unix.Ftruncate(fd, int64(t.at)); err == unix.EINTR { // it may follow a refused write
			err = unix.Ftruncate(fd, int64(t.at))
		}
	case "empty":
		f.want = nil
		return unix.Close(mustOpen("/", path, unix.O_WRONLY|unix.O_TRUNC))
	case "allocate":
		f.put(t.at+t.size, nil)
		return unix.Fallocate(fd, 0, int64(t.at), int64(t.size))
	case "stat":
		var st unix.Stat_t
		err := unix.Fstat(fd, &st)
		return f.hasSize(st.Size, err)
	case "seek":
		return f.hasSize(unix.Seek(fd, 0, io.SeekEnd))
	case "read":
		return f.isIn(f.readers[t.fd%2])
	case "reopen":
		orPanic(unix.Close(fd))
		f.fds[t.fd] = mustOpen("/", path, flags)
	case "store":
		if flags&unix.O_RDWR == 0 || end == 0 {
			return nil
		}
		orPanic(unix.Fstat(fd, &unix.Stat_t{}))
		memory, err := unix.Mmap(fd, 0, end, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		orPanic(err)
		memory[end-1]++
		f.want[end-1]++
		return errors.Join(unix.Msync(memory, unix.MS_SYNC), unix.Munmap(memory))
	case "send":
		for _, fd := range f.fds {
			orPanic(unix.Fsync(fd))
		}
		if flags&unix.O_RDWR == 0 {
			fd = f.readers[t.fd%2]
		}
		to, err := unix.MemfdCreate("copy", 0)
		orPanic(err)
		defer unix.Close(to)
		for n, off := 1, int64(0); n > 0; {
			if n, err = unix.Sendfile(to, fd, &off, 1<<24); err != nil {
				return err
			}
		}
		return f.isIn(to)
	}
	return err
}
