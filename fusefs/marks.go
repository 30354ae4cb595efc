package fusefs

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// A crash takes a handle's buffered data. So before the reply to a write, the handle gets a mark in the
// succession.Store, and keeps it until there is nothing to lose. Any flush of the file removes the mark
// before it returns, so no program can know that data is safe while its handle is marked. A successor
// breaks the marked handles: they fail with EIO until they are closed, but keep their locks.

// recheckDelay is how often handles are checked whose data is being saved in the background.
const recheckDelay = 250 * time.Millisecond

var errBroken = proto.E(proto.IO, "use", "an open file", "the mount crashed, and its unsaved data or locks were lost; open it again")

// marks is the part of a fileHandle that concerns a successor.
type marks struct {
	record succession.Ref

	// Set before the first request.
	broken    bool
	inherited bool

	unloaded atomic.Bool // inherited, and its attributes are unknown

	mu     sync.Mutex
	bits   uint64
	writes uint64 // so far
	owed   bool   // a flush is in progress or has failed, so the program may not know of an error
}

// marker maintains the marks of all handles. Without a store it does nothing.
type marker struct {
	handles *succession.Table
	owners  *succession.Table // see lockOwners
	client  *hooks.Succession

	losses losses

	mu      sync.Mutex
	unsaved map[proto.InodeID][]*fileHandle
	armed   bool // recheck will run
}

// addFile records a handle before the reply to the request that has opened it.
func (m *marker) addFile(h *fileHandle, handle, request uint64) {
	h.marks.mu.Lock()
	defer h.marks.mu.Unlock()
	h.marks.record = m.handles.Add(handle, h.node, uint64(h.flags)|uint64(h.user)<<succession.UserShift, uint64(h.caches.OpenFlags), request, 0)
}

// addDir is addFile for a directory.
func (m *marker) addDir(h *dirHandle, handle, node, request uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.record = m.handles.Add(handle, node, uint64(h.user)<<succession.UserShift, 0, request, succession.MarkDirectory)
}

func (m *marker) removeDir(h *dirHandle) {
	h.mu.Lock()
	defer h.mu.Unlock()
	m.handles.Free(h.record)
}

// set changes one mark. h.marks.mu is held.
func (m *marker) set(h *fileHandle, bit uint64, on bool) {
	if on == (h.marks.bits&bit != 0) {
		return
	}
	h.marks.bits ^= bit
	m.handles.Set(h.marks.record, succession.HandleMarks, h.marks.bits)
	if bit != succession.MarkUnsaved {
		return
	}
	ino := h.clientFile().Inode()
	m.mu.Lock()
	defer m.mu.Unlock()
	if !on {
		if m.unsaved[ino] = slices.DeleteFunc(m.unsaved[ino], func(o *fileHandle) bool { return o == h }); len(m.unsaved[ino]) == 0 {
			delete(m.unsaved, ino)
		}
	} else if m.unsaved[ino] = append(m.unsaved[ino], h); !m.armed {
		m.armed = true
		time.AfterFunc(recheckDelay, m.recheck)
	}
}

// with runs fn under the lock of a handle that has a record.
func (m *marker) with(h *fileHandle, fn func()) {
	if m.handles == nil || h.marks.broken {
		return
	}
	h.marks.mu.Lock()
	defer h.marks.mu.Unlock()
	if h.marks.record != 0 {
		fn()
	}
}

// wrote follows a change of data that may be buffered.
func (m *marker) wrote(h *fileHandle) {
	m.with(h, func() {
		h.marks.writes++
		m.set(h, succession.MarkWritten, true)
		m.set(h, succession.MarkUnsaved, !m.client.Saved(h.clientFile()) || m.owesError(h))
	})
}

// owesError reports whether a crash could keep an error from the handle's program. h.marks.mu is held.
func (m *marker) owesError(h *fileHandle) bool {
	return h.marks.owed || m.client.OwesError(h.clientFile())
}

// flushing precedes the client's flush of a file, such as for another descriptor, a sync of the mount
// or a recall. The result unmarks the handles that have not written since.
func (m *marker) flushing(ino proto.InodeID) (saved func()) {
	m.mu.Lock()
	handles := slices.Clone(m.unsaved[ino])
	m.mu.Unlock()
	if len(handles) == 0 {
		return nil
	}
	writes := make([]uint64, len(handles))
	for i, h := range handles {
		m.with(h, func() { writes[i] = h.marks.writes })
	}
	return func() {
		for i, h := range handles {
			m.with(h, func() {
				if writes[i] == h.marks.writes && !m.owesError(h) {
					m.set(h, succession.MarkUnsaved, false)
				}
			})
		}
	}
}

// saving runs a flush or a sync.
func (m *marker) saving(h *fileHandle, save func() error) error {
	var writes uint64
	m.with(h, func() { writes, h.marks.owed = h.marks.writes, true })
	err := save()
	m.with(h, func() {
		if h.marks.owed = err != nil && proto.KindOf(err) != proto.Interrupted; err == nil && writes == h.marks.writes {
			m.set(h, succession.MarkUnsaved, false)
		}
	})
	return err
}

// recheck unmarks the handles whose data the client has saved by itself.
func (m *marker) recheck() {
	m.mu.Lock()
	handles := slices.Concat(slices.Collect(maps.Values(m.unsaved))...)
	m.mu.Unlock()
	for _, h := range handles {
		m.with(h, func() {
			if m.client.Saved(h.clientFile()) && !m.owesError(h) {
				m.set(h, succession.MarkUnsaved, false)
			}
		})
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.armed = len(m.unsaved) > 0; m.armed {
		time.AfterFunc(recheckDelay, m.recheck)
	}
}

func (h *fileHandle) clientFile() *client.File { return h.file.(*client.File) }

// locksChanged follows a request that may have taken or released a lock through a handle.
func (m *marker) locksChanged(h *fileHandle) {
	m.with(h, func() {
		h.marks.bits = h.marks.bits&^succession.LockMarks | m.client.LockMarks(h.clientFile())
		m.handles.Set(h.marks.record, succession.HandleMarks, h.marks.bits)
	})
}

// indexed records that a process uses the handle for a wal-index.
func (m *marker) indexed(h *fileHandle, process uint32) {
	m.with(h, func() {
		h.marks.bits |= succession.MarkWALIndex | uint64(process)<<succession.MarkProcessShift
		m.handles.Set(h.marks.record, succession.HandleMarks, h.marks.bits)
	})
}

// isUnsaved reports whether a crash would break the handle.
func (m *marker) isUnsaved(h *fileHandle) (is bool) {
	m.with(h, func() { is = h.marks.bits&succession.MarkUnsaved != 0 })
	return is
}

// settle precedes a handover, when all data is saved and no request is in progress. A handle that has
// yet to report an error keeps its mark, so that the successor does.
func (m *marker) settle(h *fileHandle) {
	m.locksChanged(h)
	m.with(h, func() {
		m.set(h, succession.MarkUnsaved, h.marks.bits&succession.MarkWritten != 0 && m.client.OwesError(h.clientFile()))
	})
}

// remove forgets a handle once its data is saved.
func (m *marker) remove(h *fileHandle) {
	m.with(h, func() { m.set(h, succession.MarkUnsaved, false) })
	h.marks.mu.Lock()
	defer h.marks.mu.Unlock()
	m.handles.Free(h.marks.record)
	h.marks.record = 0
}

// check fails for a broken handle. The caller's program gets the error, which stands for the loss.
func (m *marker) check(h *fileHandle) error {
	if !h.marks.broken {
		return nil
	}
	_ = m.losses.take(h.node)
	return errBroken
}

// ready is check for a request that needs the file's attributes, which it fetches if it is the first.
func (m *marker) ready(ctx context.Context, h *fileHandle) error {
	if err := m.check(h); err != nil {
		return err
	}
	return m.load(ctx, h)
}

func (m *marker) load(ctx context.Context, h *fileHandle) error {
	if !h.marks.unloaded.Load() {
		return nil
	}
	err := m.client.Load(ctx, h.clientFile())
	h.marks.unloaded.Store(err != nil)
	return err
}
