package coherence

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"fmt"
	"math/rand/v2"
	"os"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

const pageSize = 4096

// readAt reads like pread(2).
type readAt func(p []byte, off int64) (int, error)

func byRead(fd int) readAt {
	return func(p []byte, off int64) (int, error) { return unix.Pread(fd, p, off) }
}

// bySendfile and byMapping get the size first, as programs that use them do.
func bySendfile(fd int) readAt {
	out, err := unix.MemfdCreate("copy", 0)
	orPanic(err)
	return withinSize(fd, func(p []byte, off int64) (int, error) {
		_, err := unix.Seek(out, 0, 0)
		orPanic(err)
		n, err := unix.Sendfile(out, fd, &off, len(p))
		if err != nil {
			return 0, err
		}
		return unix.Pread(out, p[:n], 0)
	})
}

func byMapping(fd int) readAt { return withinSize(fd, byMappingAlone(fd)) }

func byMappingAlone(fd int) readAt {
	memory := mapShared(fd, 1<<30, unix.PROT_READ)
	return func(p []byte, off int64) (int, error) { return copy(p, memory[off:]), nil }
}

func withinSize(fd int, read readAt) readAt {
	return func(p []byte, off int64) (int, error) {
		var st unix.Stat_t
		if err := unix.Fstat(fd, &st); err != nil || st.Size <= off {
			return 0, err
		}
		return read(p[:min(int64(len(p)), st.Size-off)], off)
	}
}

// readers starts one reader of each kind on each mount, and a starved one.
func (s *stress) readers(kinds []func(int) readAt, newStep func(readAt) func() error) {
	for mount := range s.dirs {
		for i, kind := range kinds {
			s.loop(fmt.Sprint("reader ", i, " on ", mount), normalNice, newStep(kind(s.open(mount, unix.O_RDONLY))))
		}
	}
	s.loop("starved reader", starvedNice, newStep(byRead(s.open(1, unix.O_RDONLY))))
}

func logByte(off int64) byte { return byte(1 + off%251) }

// followLog appends to a file through changing mounts while readers follow its end. With truncate,
// the file is also cut now and then.
func followLog(s *stress, truncate bool) {
	var size atomic.Int64
	writers := []int{s.open(0, unix.O_WRONLY|unix.O_APPEND), s.open(0, unix.O_WRONLY), s.open(2, unix.O_WRONLY|unix.O_APPEND)}
	s.loop("writer", normalNice, func() error {
		fd, end := writers[rand.N(len(writers))], size.Load()
		if at, err := unix.Seek(fd, 0, unix.SEEK_END); at != end {
			return fmt.Errorf("the end is at %d, not at %d (%v)", at, end, err)
		}
		if truncate && rand.N(8) == 0 {
			size.Store(rand.N(end + 1))
			return unix.Ftruncate(fd, size.Load())
		}
		line := make([]byte, 1+rand.N(1500))
		for i := range line {
			line[i] = logByte(end + int64(i))
		}
		n, err := unix.Pwrite(fd, line, end)
		size.Add(int64(n))
		return err
	})
	kinds := []func(int) readAt{byRead, byRead, bySendfile, byMapping}
	if truncate { // on any filesystem, that zeroes the pages that a pipe or a mapping refers to
		kinds = []func(int) readAt{byRead, byRead, byRead}
	}
	s.readers(kinds, func(read readAt) func() error {
		buf := make([]byte, 2*pageSize)
		return func() error {
			written := size.Load()
			off := max(0, written-rand.Int64N(pageSize))
			n, err := read(buf, off)
			if err != nil {
				return err
			}
			for i, c := range buf[:n] {
				if c != logByte(off+int64(i)) {
					return fmt.Errorf("byte %d is %d; read up to %d of %d to %d bytes", off+int64(i), c, off+int64(n), written, size.Load())
				}
			}
			if !truncate && off+int64(n) < written {
				return fmt.Errorf("the file ends at %d after %d bytes were written", off+int64(n), written)
			}
			return nil
		}
	})
}

// overwritePages counts up in several pages. No reader may see less than was written before it began.
func overwritePages(s *stress) {
	var written [8]atomic.Uint64
	fd := s.open(0, unix.O_WRONLY)
	orPanic(unix.Ftruncate(fd, int64(len(written))*pageSize))
	s.loop("writer", normalNice, func() error {
		page := rand.N(len(written))
		// Two copies, so that a reader can tell a value that is half written.
		value := bytes.Repeat(binary.LittleEndian.AppendUint64(nil, written[page].Load()+1), 2)
		_, err := unix.Pwrite(fd, value, int64(page)*pageSize)
		written[page].Add(1)
		return err
	})
	s.readers([]func(int) readAt{byRead, bySendfile, byMappingAlone, byMappingAlone}, func(read readAt) func() error {
		buf := make([]byte, 16)
		return func() error {
			page := rand.N(len(written))
			least := written[page].Load()
			n, err := read(buf, int64(page)*pageSize)
			got := max(binary.LittleEndian.Uint64(buf), binary.LittleEndian.Uint64(buf[8:]))
			if err != nil || n != len(buf) || got < least {
				return fmt.Errorf("page %d shows %d after %d was written (%d bytes, %v)", page, got, least, n, err)
			}
			return nil
		}
	})
}

// storeToSharedPage has mappings and writers count up in words of one page. None may undo another.
func storeToSharedPage(s *stress) {
	orPanic(unix.Ftruncate(s.open(0, unix.O_WRONLY), pageSize))
	for worker := range 2 * len(s.dirs) {
		mount, off := worker/2, int64(8*worker)
		fd, direct := s.open(mount, unix.O_RDWR), s.open(mount, unix.O_RDONLY|unix.O_DIRECT)
		page, buf, count := mapShared(fd, pageSize, unix.PROT_READ|unix.PROT_WRITE), make([]byte, 8), uint64(0)
		s.loop(fmt.Sprint("worker ", worker), normalNice, func() error {
			_, err := unix.Pread(direct, buf, off)
			if got := binary.NativeEndian.Uint64(buf); got != count || err != nil {
				return fmt.Errorf("the file has %d after %d was synced (%v)", got, count, err)
			}
			if count++; worker%3 == 0 {
				_, err := unix.Pwrite(fd, binary.NativeEndian.AppendUint64(nil, count), off)
				return cmp.Or(err, unix.Fsync(fd))
			}
			(*atomic.Uint64)(unsafe.Pointer(&page[off])).Store(count)
			time.Sleep(rand.N(2 * time.Millisecond))
			return unix.Msync(page, unix.MS_SYNC)
		})
	}
}

// lateCallers runs rounds, each in a new directory because a contended one is not cached. In a round
// a starved thread makes a call on the second mount while the first mount changes the directory.
// verify runs on the second mount when both have returned.
func (s *stress) lateCallers(prepare, call, change, verify func(dir string) error) {
	for lane := range 8 {
		calls, results, round := make(chan string), make(chan error), 0
		go func() {
			s.renice(starvedNice)
			for {
				// A thread that has used up its share is not run as soon as it wakes.
				spin(rand.N(2 * time.Millisecond))
				results <- nil
				results <- call(<-calls)
			}
		}()
		s.loop(fmt.Sprint("lane ", lane), normalNice, func() error {
			round++
			name := fmt.Sprint("/", lane, "-", round)
			first, second := s.dirs[0]+name, s.dirs[1]+name
			if err := cmp.Or(os.Mkdir(first, 0o755), prepare(first), <-results); err != nil {
				return err
			}
			calls <- second
			time.Sleep(rand.N(100 * time.Millisecond))
			return cmp.Or(change(first), <-results, verify(second))
		})
	}
}

// lateFiles is how many files a round of lateCallers is about.
const lateFiles = 20

// eachFile applies a function to all files of a round.
func eachFile(fn func(path string) error) func(dir string) error {
	return func(dir string) (err error) {
		for i := range lateFiles {
			err = cmp.Or(err, fn(fmt.Sprint(dir, "/", i)))
		}
		return err
	}
}

func createEmpty(path string) error { return os.WriteFile(path, nil, 0o644) }

// statGrowingFiles checks that no size from before another mount's close survives it.
func statGrowingFiles(s *stress) {
	const text = "text"
	s.lateCallers(eachFile(createEmpty), eachFile(func(path string) error {
		if rand.N(4) == 0 {
			return os.Chmod(path, 0o600)
		}
		_, err := os.Stat(path)
		return err
	}), eachFile(func(path string) error {
		return os.WriteFile(path, []byte(text), 0o644)
	}), eachFile(func(path string) error {
		info, err := os.Stat(path)
		if err == nil && info.Size() != int64(len(text)) {
			err = fmt.Errorf("%s has size %d", path, info.Size())
		}
		return err
	}))
}

// lookUpMovingNames checks that no entry from before another mount's rename survives it.
func lookUpMovingNames(s *stress) {
	s.lateCallers(func(dir string) error { return os.Mkdir(dir+"/old", 0o755) }, func(dir string) error {
		for range 2 * lateFiles { // an exclusive create revalidates the entry whatever its timeout
			if unix.Symlink("target", dir+"/old/") != unix.EEXIST || unix.Access(dir+"/new", 0) == nil {
				break
			}
		}
		return nil
	}, func(dir string) error { return os.Rename(dir+"/old", dir+"/new") }, func(dir string) error {
		if old, moved := unix.Access(dir+"/old", 0), unix.Access(dir+"/new", 0); old != unix.ENOENT || moved != nil {
			return fmt.Errorf("after the rename in %s: old name: %v, new name: %v", dir, old, moved)
		}
		return nil
	})
}
