package fusefs

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// In WAL mode, SQLite's connections share an index of the log through a mapping of the file "-shm"
// (https://sqlite.org/walformat.html). SQLite assumes that stores and locks cannot be lost while any
// connection lives, and it ignores the result of an unlock. Writing the stores back at each unlock
// therefore leaves three gaps, which the rules of this file close:
//
//   - A mount can die between the log's fsync and the unlock, or halfway through the write-back. The
//     index is only a cache of the log, so whoever finds that it may be damaged clears the header's
//     flag isInit. SQLite then rebuilds it, as after the death of a process in mid-update.
//   - The index's locks protect other files. So those are written back before the index, and a process
//     that has lost these locks can write and lock nothing until it has closed the index.
//   - Without leases, two hosts would overwrite each other's stores, so the second one is refused.
//
// An index is recognized by the lock that each of its users holds on one byte.

const (
	indexVersion = 3007000 // the first word of the header, in the machine's byte order
	indexIsInit  = 12      // offset of the flag
	indexWriter  = 120     // the first byte for locks; the writer's
	indexUsers   = 128     // the last; locked by all users

	// databasePending is locked in the database itself by the last connection that closes. That one
	// then copies the log and deletes it, by the index and without a further lock on that.
	databasePending = 1 << 30
)

var (
	errIndexLost  = proto.E(proto.IO, "lock", "an SQLite database in WAL mode", "its locks were lost with the session; close it and open it again")
	errIncoherent = proto.E(proto.NoLocks, "lock", "an SQLite database in WAL mode",
		"another mount has it open, which is safe only if both mounts use leases")
)

// walIndexes are the open indexes. The zero value is ready to use.
type walIndexes struct {
	added atomic.Uint64 // counts their handles
	open  atomic.Int32  // len(byNode)

	mu     sync.Mutex // a leaf
	byNode map[uint64]*walIndex
}

type walIndex struct {
	// Guarded by walIndexes.mu.
	users   map[*fileHandle]uint32   // its handles and their processes; 0 is unknown
	guarded map[*fileHandle]struct{} // of the other files that those processes write

	// suspect is set if stores, or data that they refer to, were lost here. A writer that is still at
	// work may make the header valid again, so it stays set until the writer's lock changes hands.
	suspect      atomic.Bool
	invalidating atomic.Bool
	confirmed    atomic.Bool // by its header

	mu        sync.Mutex // held while the header is invalidated
	abandoned uint64     // the last client.LockPeers.Abandoned that was acted on
}

func (h *fileHandle) mappable() bool { return h.flags&unix.O_ACCMODE == unix.O_RDWR }

func locksByte(l client.Lock, at uint64) bool { return !l.Flock && l.Start == at && l.End == at }

func announcesIndexUser(h *fileHandle, l client.Lock) bool {
	return h.mappable() && l.Mode != client.LockNone && locksByte(l, indexUsers)
}

// of returns nil unless a node is an index.
func (t *walIndexes) of(node uint64) *walIndex {
	if t.open.Load() == 0 {
		return nil
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byNode[node]
}

func (t *walIndexes) add(h *fileHandle, process uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.byNode == nil {
		t.byNode = map[uint64]*walIndex{}
	}
	if t.byNode[h.node] == nil {
		t.byNode[h.node] = &walIndex{users: map[*fileHandle]uint32{}, guarded: map[*fileHandle]struct{}{}}
		t.open.Add(1)
	}
	t.byNode[h.node].users[h] = process
	h.index.Store(t.byNode[h.node])
	t.added.Add(1)
}

// remove forgets a handle of any file.
func (t *walIndexes) remove(h *fileHandle) {
	if t.open.Load() == 0 || !h.mappable() {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	for node, x := range t.byNode {
		delete(x.guarded, h)
		if delete(x.users, h); len(x.users) == 0 {
			delete(t.byNode, node)
			t.open.Add(-1)
		}
	}
}

// usedBy lists the handles of indexes that may belong to a process, which is 0 if it is unknown.
func (t *walIndexes) usedBy(process uint32) (list []*fileHandle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, x := range t.byNode {
		for h, user := range x.users {
			if user == process || user == 0 || process == 0 {
				list = append(list, h)
			}
		}
	}
	return list
}

func (t *walIndexes) handles(x *walIndex) (users, guarded []*fileHandle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Collect(maps.Keys(x.users)), slices.Collect(maps.Keys(x.guarded))
}

func (t *walIndexes) suspectAll() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, x := range t.byNode {
		x.suspect.Store(true)
	}
}

func (s *fileSystem) addIndex(h *fileHandle, process uint32) {
	s.backend.Guard(h.file)
	s.indexes.add(h, process)
}

// guard precedes a write or sync, and puts the file under the locks of its caller's indexes.
func (s *fileSystem) guard(h *fileHandle, thread uint32) {
	t := &s.indexes
	added := t.added.Load()
	if t.open.Load() == 0 || !h.mappable() || h.guardedAt.Load() == added || h.index.Load() != nil {
		return
	}
	var process uint32
	if s.threads.Visible(thread) {
		process = s.threads.Status(thread).ProcessID() // an unknown process may be any
	}
	for _, user := range t.usedBy(process) {
		s.backend.Guard(user.file, h.file)
		t.mu.Lock()
		user.index.Load().guarded[h] = struct{}{}
		t.mu.Unlock()
	}
	h.guardedAt.Store(added)
}

// writeBackIndex is Write for mapped pages of an index. It is never deferred, because its failure must
// be known before the next lock.
func (s *fileSystem) writeBackIndex(ctx *call, x *walIndex, h *fileHandle, in *fuse.WriteIn, data []byte) (int, error) {
	if x.invalidating.Load() && in.Offset == 0 && isValidIndex(data) {
		data[indexIsInit] = 0
	}
	n, err := s.caches.Write(&ctx.req, h.caches, in, data, func() error {
		_, guarded := s.indexes.handles(x)
		for _, other := range guarded {
			if err := s.backend.WriteBack(ctx, s.inode(other.node)); err != nil {
				return err
			}
		}
		return s.beforeWrite(ctx, h, in, len(data))
	}, nil)
	if err == nil {
		err = h.file.FlushData(ctx) // fails if an earlier write has
	}
	if err != nil {
		x.suspect.Store(true)
	}
	return n, err
}

func hasIndexVersion(header []byte) bool {
	return len(header) > indexIsInit && binary.NativeEndian.Uint32(header) == indexVersion
}

func isValidIndex(header []byte) bool { return hasIndexVersion(header) && header[indexIsInit] != 0 }

func readIndexHeader(ctx context.Context, h *fileHandle) ([]byte, error) {
	header := make([]byte, indexIsInit+1)
	n, err := h.file.ReadAtContext(ctx, header, 0)
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return header[:n], err
}

// beforeIndexLock precedes each request to set or release a lock, on any file.
func (s *fileSystem) beforeIndexLock(ctx *call, h *fileHandle, l client.Lock) error {
	// A handle that was opened under 0.3.0 has no mark yet, even if it has passed through 0.5.0.
	resumes := h.marks.inherited && h.mappable() && !l.Flock && l.Start >= indexWriter && l.End < indexUsers
	if h.index.Load() == nil && (announcesIndexUser(h, l) || resumes && l.Mode != client.LockNone) {
		s.addIndex(h, l.Process)
		s.marker.indexed(h, l.Process)
		if users, _ := s.indexes.handles(h.index.Load()); slices.ContainsFunc(users, (*fileHandle).lostLock) {
			s.requests.WillBlock(ctx.req.Number)
			s.caches.DropPages(s.inode(h.node)) // their stores are refused only while nothing is locked
		}
	}
	x := h.index.Load()
	switch {
	case x == nil || h.lostLock() && l.Mode == client.LockNone:
		return nil
	case h.lostLock():
		return errIndexLost
	case l.Mode != client.LockNone:
		return checkRebuild(ctx, h, l)
	}
	if s.marker.isUnsaved(h) && !h.marks.broken { // SQLite has extended the file
		if err := s.marker.saving(h, func() error { return h.file.FlushData(ctx) }); err != nil {
			return err
		}
	}
	return s.checkIndex(ctx, h, l)
}

// afterIndexLock follows each grant of a lock, on any file. If it fails, the lock must be released.
func (s *fileSystem) afterIndexLock(ctx *call, h *fileHandle, l client.Lock) error {
	if h.index.Load() != nil {
		if announcesIndexUser(h, l) {
			if err := s.checkCoherent(h); err != nil {
				return err
			}
		}
		return s.checkIndex(ctx, h, l)
	}
	if s.indexes.open.Load() == 0 || l.Mode != client.LockExclusive || !locksByte(l, databasePending) {
		return nil
	}
	for _, user := range s.indexes.usedBy(l.Process) {
		// The reply brings the client's LockPeers up to date.
		probe := client.Lock{Owner: l.Owner, Start: indexUsers, End: indexUsers}
		if _, _, err := user.file.TestLock(ctx, probe); err != nil {
			return err
		}
		if err := s.checkIndex(ctx, user, probe); err != nil {
			return err
		}
	}
	return nil
}

func (h *fileHandle) lostLock() bool { return h.file.LostLock() }

func (s *fileSystem) checkCoherent(h *fileHandle) error {
	if !h.file.LockPeers().Incoherent {
		return nil
	}
	if s.ioErrorLog.AllowN(s.now(), 1) {
		s.log.Error("a lock was refused", "inode", s.inode(h.node), "error", errIncoherent)
	}
	return errIncoherent
}

// checkIndex has an index rebuilt if it may be damaged. l was just granted, or is being released.
func (s *fileSystem) checkIndex(ctx *call, h *fileHandle, l client.Lock) error {
	if h.lostLock() {
		return errIndexLost
	}
	x := h.index.Load()
	x.mu.Lock()
	defer x.mu.Unlock()
	abandoned, suspect := h.file.LockPeers().Abandoned, x.suspect.Swap(false)
	var err error
	if suspect || abandoned != 0 && abandoned != x.abandoned {
		s.requests.WillBlock(ctx.req.Number)
		if suspect || !hasCheckedWriter(ctx, h, l.Owner) {
			err = s.invalidateIndex(context.WithoutCancel(ctx), x, h)
		}
	}
	if err == nil {
		x.abandoned = abandoned
	}
	if suspect && (err != nil || !locksByte(l, indexWriter)) {
		x.suspect.Store(true)
	}
	return err
}

// repairIndex invalidates a node if it is a suspect index, for the sake of other mounts.
func (s *fileSystem) repairIndex(node uint64) error {
	x := s.indexes.of(node)
	if x == nil || !x.suspect.Load() {
		return nil
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	users, _ := s.indexes.handles(x)
	if users = slices.DeleteFunc(users, (*fileHandle).lostLock); len(users) == 0 {
		return nil
	}
	return s.invalidateIndex(context.Background(), x, users[0])
}

// invalidateIndex clears isInit, also in the pages that are written back meanwhile. x.mu is held.
func (s *fileSystem) invalidateIndex(ctx context.Context, x *walIndex, h *fileHandle) error {
	if err := s.marker.load(ctx, h); err != nil {
		return err
	}
	x.invalidating.Store(true)
	defer x.invalidating.Store(false)
	s.caches.DropPages(s.inode(h.node))
	defer s.caches.DropPages(s.inode(h.node))
	if header, err := readIndexHeader(ctx, h); err != nil || !isValidIndex(header) {
		return err
	}
	s.log.Warn("a crash may have damaged the index of an SQLite log; SQLite will rebuild it", "inode", s.inode(h.node))
	if _, err := h.file.PlaceAt(ctx, []byte{0}, indexIsInit); err != nil {
		return err
	}
	return h.file.FlushData(ctx)
}
