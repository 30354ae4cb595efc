package linearizable

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"runtime/debug"

	"golang.org/x/sys/unix"
)

const (
	pageSize = 4096
	dataFile = "data"
	mapSize  = 16 * pageSize // no file grows beyond it
	filler   = 0xff          // the initial content, so that a zero is always wrong
)

// access is a way to open and use the data file.
type access struct {
	name  string
	flags int
}

var (
	buffered        = access{"buffered", unix.O_RDWR}
	direct          = access{"direct", unix.O_RDWR | unix.O_DIRECT}
	mapped          = access{"mapped", unix.O_RDWR}
	readOnly        = access{"read-only", unix.O_RDONLY}
	directReadOnly  = access{"direct read-only", unix.O_RDONLY | unix.O_DIRECT}
	writeOnly       = access{"write-only", unix.O_WRONLY}
	appending       = access{"appending", unix.O_WRONLY | unix.O_APPEND}
	appendingRDWR   = access{"read-write appending", unix.O_RDWR | unix.O_APPEND}
	appendingDirect = access{"direct appending", unix.O_WRONLY | unix.O_APPEND | unix.O_DIRECT}
)

// handle is a thread's descriptor of the data file.
type handle struct {
	*thread
	choices []access
	access  access
	early   bool // opened before any other mount used the file
	fd      int  // -1 if closed
	memory  []byte
}

// withHandles creates the data file and runs work on every thread, with a handle of one of the
// accesses that choices returns. The creator's mount opens its handles before the file is shared.
func (r *round) withHandles(content []byte, choices func(*thread) []access, work func(*handle) error) error {
	if err := os.WriteFile(r.path(r.home, dataFile), content, 0o644); err != nil {
		return err
	}
	handles := make([]*handle, len(r.threads))
	for i, t := range r.threads {
		handles[i] = &handle{thread: t, choices: choices(t), fd: -1}
		if t.mount == r.home {
			if err := handles[i].reopen(); err != nil {
				return err
			}
			handles[i].early = true
		}
	}
	return r.parallel(func(t *thread) (err error) {
		h := handles[t.id]
		if !h.early {
			err = h.reopen()
		}
		if err == nil {
			err = work(h)
		}
		if err = errors.Join(err, h.close()); err != nil {
			return fmt.Errorf("%s handle (opened before sharing: %v): %w", h.access.name, h.early, err)
		}
		return nil
	})
}

func anyOf(choices ...access) func(*thread) []access {
	return func(*thread) []access { return choices }
}

func (h *handle) reopen() error {
	if err := h.close(); err != nil {
		return err
	}
	h.access, h.early = pick(h.rand, h.choices), false
	flags := h.access.flags
	if h.local {
		// ext4 requires aligned direct I/O, and does not keep it coherent with concurrent use of
		// the page cache. DistriFS promises both.
		flags &^= unix.O_DIRECT
	}
	var err error
	if h.fd, err = unix.Open(h.path(h.mount, dataFile), flags, 0); err != nil {
		return os.NewSyscallError("open", err)
	}
	if h.access == mapped {
		h.memory, err = unix.Mmap(h.fd, 0, mapSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	}
	return os.NewSyscallError("mmap", err)
}

func (h *handle) sometimesReopen() error {
	if h.rand.IntN(16) != 0 {
		return nil
	}
	return h.reopen()
}

func (h *handle) close() (err error) {
	if h.memory != nil {
		err = os.NewSyscallError("munmap", unix.Munmap(h.memory))
	}
	if h.fd >= 0 {
		err = errors.Join(err, os.NewSyscallError("close", unix.Close(h.fd)))
	}
	h.fd, h.memory = -1, nil
	return err
}

// read returns up to n bytes. The range of a mapped handle must lie within the file.
func (h *handle) read(offset, n int) ([]byte, error) {
	data := make([]byte, n)
	if h.access == mapped {
		return data, copyMapped(data, h.memory[offset:])
	}
	n, err := unix.Pread(h.fd, data, int64(offset))
	return data[:max(n, 0)], os.NewSyscallError("pread", err)
}

// readFull is read for a range within the file.
func (h *handle) readFull(offset, n int) ([]byte, error) {
	data, err := h.read(offset, n)
	if err == nil && len(data) != n {
		err = fmt.Errorf("read %d of %d bytes at %d", len(data), n, offset)
	}
	return data, err
}

// write stores data at the offset, or at the end of the file if the handle appends.
func (h *handle) write(offset int, data []byte) (err error) {
	var n int
	switch {
	case h.access == mapped:
		return copyMapped(h.memory[offset:], data)
	case h.access.flags&unix.O_APPEND != 0:
		n, err = unix.Write(h.fd, data)
	default:
		n, err = unix.Pwrite(h.fd, data, int64(offset))
	}
	if err == nil && n != len(data) {
		return fmt.Errorf("wrote %d of %d bytes at %d", n, len(data), offset)
	}
	return os.NewSyscallError("write", err)
}

// publish makes the handle's writes visible to other mounts.
func (h *handle) publish() error {
	if h.access != mapped {
		return nil
	}
	return os.NewSyscallError("msync", unix.Msync(h.memory, unix.MS_SYNC))
}

// copyMapped turns SIGBUS into an error. It stores each byte once, which copy does not promise.
func copyMapped(to, from []byte) (err error) {
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if fault := recover(); fault != nil {
			err = fmt.Errorf("fault in the mapping: %v", fault)
		}
	}()
	for i := range min(len(to), len(from)) {
		to[i] = from[i]
	}
	return nil
}

func filled(size int) []byte { return bytes.Repeat([]byte{filler}, size) }

// checkContent compares the data file on every mount with want.
func (r *round) checkContent(want []byte) error {
	for mount := range mounts {
		got, err := os.ReadFile(r.path(mount, dataFile))
		if err != nil {
			return err
		}
		if len(got) != len(want) {
			return fmt.Errorf("at the end, mount %d reads %d bytes, want %d", mount, len(got), len(want))
		}
		for i := range got {
			if got[i] != want[i] {
				return fmt.Errorf("at the end, mount %d reads %d at byte %d, want %d", mount, got[i], i, want[i])
			}
		}
	}
	return nil
}
