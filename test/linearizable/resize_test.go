package linearizable

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

type resizeMode bool

const (
	growOnly        resizeMode = false
	growAndTruncate resizeMode = true
)

// resizedFile is the model of a file that one writer at a time extends or truncates.
type resizedFile struct {
	mode       resizeMode
	writer     sync.Mutex           // held during a change
	truncation [mounts]sync.RWMutex // excludes the readers that share the writer's page cache

	versions        [][]byte     // the contents after each change; never reallocated
	begun, finished atomic.Int32 // indexes of versions
	kernels         [mounts]kernelSize
}

// resize has one thread per mount change the size of a file while the others read its end.
func resize(mode resizeMode) func(*round) error {
	const changesPerWriter, readsPerReader = 20, 150
	return func(r *round) error {
		f := &resizedFile{mode: mode, versions: make([][]byte, 1+mounts*changesPerWriter)}
		f.versions[0] = filled(1 + r.rand.IntN(pageSize))
		for k := range f.kernels {
			f.kernels[k].possible = map[int]bool{len(f.versions[0]): true}
		}
		for _, t := range r.threads {
			f.kernelOf(t).enter() // until its handle is open
		}
		isWriter := func(t *thread) bool { return t.id < mounts }
		choices := func(t *thread) []access {
			switch {
			case isWriter(t):
				return []access{buffered, direct, writeOnly, appending, appendingRDWR}
			case mode == growOnly: // a load that races with a truncation may raise SIGBUS
				return []access{readOnly, readOnly, buffered, direct, mapped}
			}
			return []access{readOnly, readOnly, buffered, direct}
		}
		err := r.withHandles(f.versions[0], choices, func(h *handle) error {
			kernel := f.kernelOf(h.thread)
			kernel.leave()
			steps, step := readsPerReader, f.observe
			if isWriter(h.thread) {
				steps, step = changesPerWriter, f.change
			}
			return h.repeat(steps, func() error {
				if err := step(h); err != nil {
					return err
				}
				if !isWriter(h.thread) && h.rand.IntN(8) != 0 {
					return nil // readers make many more calls
				}
				return kernel.during(h.sometimesReopen)
			})
		})
		if err != nil {
			return err
		}
		return r.checkContent(f.versions[f.finished.Load()])
	}
}

func (f *resizedFile) kernelOf(t *thread) *kernelSize { return &f.kernels[t.kernel(t.mount)] }

// begin announces that a handle is about to produce a version.
func (f *resizedFile) begin(h *handle, version int32) {
	size := len(f.versions[version])
	growth := size - len(f.versions[version-1])
	f.begun.Store(version)
	for i := range f.kernels {
		k, appended := &f.kernels[i], 0
		own := k == f.kernelOf(h.thread)
		if own && h.access.flags&unix.O_APPEND != 0 {
			appended = max(0, growth)
		}
		k.changing(size, appended, !own && growth < 0)
	}
}

func (f *resizedFile) change(h *handle) error {
	f.writer.Lock()
	defer f.writer.Unlock()
	f.kernelOf(h.thread).enter()
	defer f.kernelOf(h.thread).leave()
	next := f.finished.Load() + 1
	old, n := f.versions[next-1], 1+h.rand.IntN(600)
	defer f.finished.Store(next)
	if f.mode == growAndTruncate && h.rand.IntN(3) == 0 {
		f.truncation[h.kernel(h.mount)].Lock()
		defer f.truncation[h.kernel(h.mount)].Unlock()
		f.versions[next] = old[:max(0, len(old)-2*n)]
		f.begin(h, next)
		return os.NewSyscallError("ftruncate", unix.Ftruncate(h.fd, int64(len(f.versions[next]))))
	}
	record := bytes.Repeat([]byte{byte(next)}, n)
	f.versions[next] = slices.Concat(old, record)
	f.begin(h, next)
	return h.write(len(old), record)
}

// observe checks the size or the end of the file against the versions that overlap the call.
func (f *resizedFile) observe(h *handle) error {
	f.truncation[h.kernel(h.mount)].RLock()
	defer f.truncation[h.kernel(h.mount)].RUnlock()
	kernel := f.kernelOf(h.thread)
	kernel.enter()
	defer kernel.leave()
	confirm := kernel.watch()
	first := f.finished.Load()
	possible := func() (versions [][]byte, shortest, longest int) {
		versions, shortest = f.versions[first:f.begun.Load()+1], mapSize
		for _, v := range versions {
			shortest, longest = min(shortest, len(v)), max(longest, len(v))
		}
		return versions, shortest, longest
	}
	// A mapping ends at the size that the kernel saw last, so its reader always asks first.
	if call := h.rand.IntN(4); call < 2 || h.access == mapped {
		name, size, err := h.size(call == 0)
		if err != nil {
			return os.NewSyscallError(name, err)
		}
		versions, shortest, longest := possible()
		if call == 0 {
			largeSeekEnd.checked.Add(1)
		}
		switch {
		case call == 0 && size > longest && kernel.mayHaveKept(size):
			largeSeekEnd.excused.Add(1)
		case size < shortest || size > longest:
			return fmt.Errorf("%s gives size %d, want %d to %d", name, size, shortest, longest)
		case call == 0 && len(versions) == 1:
			confirm(size)
		}
	}
	known := len(f.versions[first])
	offset, n := max(0, known-1-h.rand.IntN(1000)), pageSize
	if h.access == mapped {
		n = known - offset
	}
	got, err := h.read(offset, n)
	if err != nil {
		return err
	}
	versions, shortest, _ := possible()
	if len(got) < min(n, shortest-offset) {
		return fmt.Errorf("a read at %d ends at %d, but the file had at least %d bytes", offset, offset+len(got), shortest)
	}
	for i, value := range got {
		at := offset + i
		if !slices.ContainsFunc(versions, func(v []byte) bool { return at < len(v) && v[at] == value }) {
			var sizes []int
			for _, v := range versions {
				sizes = append(sizes, len(v))
			}
			return fmt.Errorf("a read of %d to %d returns %d at %d, which versions %d and later, of sizes %v, do not have",
				offset, offset+len(got), value, at, first, sizes)
		}
	}
	return nil
}

func (h *handle) size(bySeeking bool) (call string, size int, err error) {
	if bySeeking {
		end, err := unix.Seek(h.fd, 0, io.SeekEnd)
		return "SEEK_END", int(end), err
	}
	var st unix.Stat_t
	err = unix.Fstat(h.fd, &st)
	return "fstat", int(st.Size), err
}
