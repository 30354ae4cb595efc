package coherence

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

var (
	callSeed  = flag.Int("calls.seed", 1, "the first seed of TestRandomCallsOfTwoMounts")
	callSeeds = flag.Int("calls.seeds", 12, "how many seeds it runs")
)

func init() { cluster.Register("random calls", randomCalls) }

// Calls of every kind take turns on descriptors of two mounts, and must act as on one local file. G1, G3
func TestRandomCallsOfTwoMounts(t *testing.T) {
	eachMapper(t, func(c *cluster.Cluster, mount mounter) {
		a, b := mount(c), mount(c)
		for seed := *callSeed; seed < *callSeed+*callSeeds; seed++ {
			job := c.Job("random calls", a.Path, b.Path, fmt.Sprint(slices.Contains(a.Args, "--pid")), fmt.Sprint(seed))
			if out, err := job.Wait(cluster.JobLimit); err != nil {
				t.Errorf("%v: %s", err, out)
			}
		}
	})
}

const maxRandomFile = 6 << 20

// sharedFile makes random calls on a file, and knows what that must hold.
type sharedFile struct {
	*rand.Rand
	paths  [2]string
	hidden bool
	calls  map[string]writeCall
	unit   int // of most offsets and sizes
	most   int // of most sizes

	open   []*descriptor
	want   []byte
	cut    [2]bool // the other mount has truncated the file since this one last wrote
	buffer []byte  // aligned
	steps  []string
}

type descriptor struct {
	fd, mount, flags int
	mapping          []byte // may be nil
	dirty            bool
}

func randomCalls(args []string) (err error) {
	seed, err := strconv.ParseUint(args[3], 10, 64)
	orPanic(err)
	f := &sharedFile{Rand: rand.New(rand.NewPCG(seed, 0)), hidden: args[2] == "true", calls: writeCalls()}
	f.paths, f.calls["write"] = [2]string{args[0] + "/" + args[3], args[1] + "/" + args[3]}, byWrite
	f.unit, f.most = []int{1, pageSize}[seed%2], []int{2 * pageSize, 16 * pageSize, 3 << 20}[seed%3]
	f.buffer, err = unix.Mmap(-1, 0, maxRandomFile, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANON)
	orPanic(errors.Join(err, os.WriteFile(f.paths[0], nil, 0o644)))
	debug.SetPanicOnFault(true)
	defer func() {
		if failure := recover(); failure != nil {
			err = fmt.Errorf("seed %d: %v, after\n%s", seed, failure, strings.Join(f.steps[max(0, len(f.steps)-40):], "\n"))
		}
	}()
	steps := []func(*descriptor){f.write, f.write, f.write, f.copyIn, f.read, f.read, f.send, f.load, f.store, f.resize, f.setFlags, f.seekEnd, f.close}
	for range 200 {
		if len(f.open) < 2 || len(f.open) < 6 && f.IntN(8) == 0 {
			f.openAnother()
		}
		d := f.open[f.IntN(len(f.open))]
		f.turnTo(d.mount)
		steps[f.IntN(len(steps))](d)
	}
	for len(f.open) > 0 {
		f.close(f.open[0])
	}
	for _, path := range f.paths {
		got, err := os.ReadFile(path)
		orPanic(err)
		f.compare(got, 0, maxRandomFile)
	}
	return os.Remove(f.paths[0])
}

func (f *sharedFile) log(d *descriptor, format string, args ...any) {
	f.steps = append(f.steps, fmt.Sprintf("size %d: mount %d, descriptor %d (%#o): ", len(f.want), d.mount, d.fd, d.flags)+fmt.Sprintf(format, args...))
}

func (f *sharedFile) compare(got []byte, off, size int) {
	want := f.want[min(off, len(f.want)):min(off+size, len(f.want))]
	if !bytes.Equal(got, want) {
		i := 0
		for i < min(len(got), len(want)) && got[i] == want[i] {
			i++
		}
		panic(fmt.Sprintf("%d bytes in place of %d, and at %d %x in place of %x", len(got), len(want), off+i, got[i:min(i+4, len(got))], want[i:min(i+4, len(want))]))
	}
}

// pickRange prefers the ends of the file.
func (f *sharedFile) pickRange() (off, size int) {
	unit := f.unit
	if f.IntN(40) == 0 {
		unit = 1
	}
	size, end := unit*(1+f.IntN(max(1, f.most>>f.IntN(4)/unit))), len(f.want)
	off = []int{0, end, end, max(0, end-size), f.IntN(end+1) / unit * unit, (end + f.IntN(f.most)) / unit * unit}[f.IntN(6)]
	return min(off, maxRandomFile-size), size
}

func (f *sharedFile) setSize(d *descriptor, size int) {
	f.cut[1-d.mount] = f.cut[1-d.mount] || size < len(f.want)
	f.want = append(f.want[:min(size, len(f.want))], make([]byte, max(0, size-len(f.want)))...)
}

// turnTo syncs the other mount's mappings.
func (f *sharedFile) turnTo(mount int) {
	for _, d := range f.open {
		if d.dirty && d.mount != mount {
			f.log(d, "msync")
			orPanic(unix.Msync(d.mapping, unix.MS_SYNC))
			d.dirty = false
		}
	}
}

func (f *sharedFile) openAnother() {
	d := &descriptor{mount: f.IntN(2), flags: []int{unix.O_RDONLY, unix.O_WRONLY, unix.O_RDWR, unix.O_RDWR}[f.IntN(4)]}
	if d.flags != unix.O_RDONLY {
		d.flags |= []int{0, 0, 0, 0, unix.O_APPEND, unix.O_DIRECT, unix.O_TRUNC}[f.IntN(7)]
	}
	f.turnTo(d.mount)
	var err error
	d.fd, err = unix.Open(f.paths[d.mount], d.flags, 0)
	f.log(d, "open")
	if orPanic(err); d.flags&unix.O_TRUNC != 0 {
		f.setSize(d, 0)
	}
	f.open = append(f.open, d)
}

func (f *sharedFile) close(d *descriptor) {
	if f.log(d, "close"); d.mapping != nil {
		orPanic(unix.Munmap(d.mapping))
	}
	orPanic(unix.Close(d.fd))
	f.open = slices.DeleteFunc(f.open, func(other *descriptor) bool { return other == d })
}

func (f *sharedFile) setFlags(d *descriptor) {
	d.flags = d.flags&unix.O_ACCMODE | []int{0, 0, unix.O_APPEND, unix.O_DIRECT}[f.IntN(4)]
	f.log(d, "fcntl")
	_, err := unix.FcntlInt(uintptr(d.fd), unix.F_SETFL, d.flags)
	orPanic(err)
}

// write repeats what the mount may refuse: a call that it cannot see, or one beside the read-ahead that finds
// another mount's truncation.
func (f *sharedFile) write(d *descriptor) {
	off, size := f.pickRange()
	how, flags := slices.Sorted(maps.Keys(f.calls))[f.IntN(len(f.calls))], 0
	seen := !f.hidden && (how == "write" || how == "pwritev2")
	if how == "pwritev2" && seen && f.IntN(4) == 0 {
		flags = unix.RWF_APPEND
	}
	at := off
	if d.flags&unix.O_APPEND != 0 || flags != 0 {
		at = len(f.want)
	}
	if d.flags&unix.O_ACCMODE == unix.O_RDONLY || at+size > maxRandomFile {
		return
	}
	data := f.buffer[:size]
	copy(data, bytes.Repeat([]byte{byte(1 + f.IntN(255))}, size))
	for done, refusals := 0, 0; done < size; refusals++ {
		n, err := f.calls[how](d.fd, data[done:], int64(off+done), flags)
		f.log(d, "%s of %d bytes %x at %d with flags %#x: %d, %v", how, size-done, data[0], off+done, flags, n, err)
		if done += max(n, 0); done < size && (seen && !f.cut[d.mount] || refusals > 10000 || err != nil && err != unix.EINTR) {
			panic("the write has failed")
		}
	}
	f.cut[d.mount] = false
	f.setSize(d, max(len(f.want), at+size))
	copy(f.want[at:], data)
}

func (f *sharedFile) read(d *descriptor) {
	if off, size := f.pickRange(); d.flags&unix.O_ACCMODE != unix.O_WRONLY {
		f.log(d, "read %d bytes at %d", size, off)
		n, err := unix.Pread(d.fd, f.buffer[:size], int64(off))
		orPanic(err)
		f.compare(f.buffer[:n], off, size)
	}
}

// stat gives the kernel the size, which sendfile and mappings do not ask for.
func (f *sharedFile) stat(d *descriptor) {
	var st unix.Stat_t
	f.log(d, "fstat")
	if orPanic(unix.Fstat(d.fd, &st)); int(st.Size) != len(f.want) {
		panic(fmt.Sprint("the size is ", st.Size))
	}
}

func (f *sharedFile) seekEnd(d *descriptor) {
	f.log(d, "lseek")
	if end, err := unix.Seek(d.fd, 0, unix.SEEK_END); int(end) != len(f.want) {
		panic(fmt.Sprint("the end is ", end, err))
	}
}

func (f *sharedFile) send(d *descriptor) {
	off, size := f.pickRange()
	if d.flags&unix.O_ACCMODE == unix.O_WRONLY {
		return
	}
	f.stat(d)
	f.log(d, "sendfile of %d bytes at %d", size, off)
	out, err := unix.MemfdCreate("copy", 0)
	orPanic(err)
	defer unix.Close(out)
	for at, n := int64(off), -1; n != 0; orPanic(err) {
		n, err = unix.Sendfile(out, d.fd, &at, off+size-int(at))
	}
	n, err := unix.Pread(out, f.buffer[:size], 0)
	orPanic(err)
	f.compare(f.buffer[:n], off, size)
}

// mapRange returns a mapped part of the file, or none.
func (f *sharedFile) mapRange(d *descriptor) (off int, memory []byte) {
	off, size := f.pickRange()
	if d.flags&unix.O_ACCMODE == unix.O_WRONLY || off >= len(f.want) {
		return 0, nil
	}
	if d.mapping == nil {
		var err error
		f.log(d, "mmap")
		d.mapping, err = unix.Mmap(d.fd, 0, maxRandomFile, unix.PROT_READ|d.flags&unix.O_RDWR/unix.O_RDWR*unix.PROT_WRITE, unix.MAP_SHARED)
		orPanic(err)
	}
	f.stat(d)
	return off, d.mapping[off:min(off+size, len(f.want))]
}

func (f *sharedFile) load(d *descriptor) {
	if off, memory := f.mapRange(d); memory != nil {
		f.log(d, "load %d bytes at %d", len(memory), off)
		f.compare(bytes.Clone(memory), off, len(memory))
	}
}

func (f *sharedFile) store(d *descriptor) {
	if d.flags&unix.O_ACCMODE != unix.O_RDWR {
		return
	}
	if off, memory := f.mapRange(d); memory != nil {
		data := bytes.Repeat([]byte{byte(1 + f.IntN(255))}, len(memory))
		f.log(d, "store %d bytes %x at %d", len(data), data[0], off)
		copy(memory, data)
		copy(f.want[off:], data)
		d.dirty = true
	}
}

// copyIn writes by copy_file_range(2) from another file of the same mount.
func (f *sharedFile) copyIn(d *descriptor) {
	off, size := f.pickRange()
	if d.flags&unix.O_ACCMODE == unix.O_RDONLY || d.flags&unix.O_APPEND != 0 {
		return
	}
	data, path := bytes.Repeat([]byte{byte(1 + f.IntN(255))}, size), f.paths[d.mount]+".source"
	f.log(d, "copy %d bytes %x to %d", size, data[0], off)
	orPanic(os.WriteFile(path, data, 0o644))
	source, err := unix.Open(path, unix.O_RDONLY, 0)
	orPanic(errors.Join(err, os.Remove(path)))
	defer unix.Close(source)
	for at := int64(off); int(at) < off+size; orPanic(err) {
		_, err = unix.CopyFileRange(source, nil, d.fd, &at, off+size-int(at), 0)
	}
	f.setSize(d, max(len(f.want), off+size))
	copy(f.want[off:], data)
}

func (f *sharedFile) resize(d *descriptor) {
	off, size := f.pickRange()
	switch how := f.IntN(5); {
	case how == 0 || d.flags&unix.O_ACCMODE == unix.O_RDONLY:
		f.log(d, "truncate to %d", off)
		orPanic(unix.Truncate(f.paths[d.mount], int64(off)))
		f.setSize(d, off)
	case how == 1:
		f.log(d, "allocate %d bytes at %d", size, off)
		orPanic(unix.Fallocate(d.fd, 0, int64(off), int64(size)))
		f.setSize(d, max(len(f.want), off+size))
	case how == 2:
		f.log(d, "punch %d bytes at %d", size, off)
		orPanic(unix.Fallocate(d.fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, int64(off), int64(size)))
		clear(f.want[min(off, len(f.want)):min(off+size, len(f.want))])
	default:
		f.log(d, "ftruncate to %d", off)
		orPanic(unix.Ftruncate(d.fd, int64(off)))
		f.setSize(d, off)
	}
}
