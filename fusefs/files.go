package fusefs

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/limit"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

// fileHandle is an open file.
type fileHandle struct {
	file   backend.File
	node   uint64
	flags  uint32 // of open(2)
	opener uint32 // the thread; 0 if it is unknown
	user   uint32 // who opened it
	caches *coherence.Handle
	marks  marks
	doubts doubts

	incapable atomic.Pointer[incapable] // nil: unknown

	calls sync.WaitGroup // whose handlers may outlive their requests; see stalls.go

	lockers   lockOwners
	lockModes atomic.Uint32 // has a bit for each client.LockMode that was requested through it

	// See walindex.go.
	index     atomic.Pointer[walIndex] // nil: it is of another kind of file
	guardedAt atomic.Uint64            // walIndexes.added when its guards were last looked up
}

// opening runs a request for a new handle, which counts for the caller's user if open succeeds.
func (s *fileSystem) opening(cancel <-chan struct{}, in *fuse.InHeader, use use, open func(ctx *call, user uint32) error) fuse.Status {
	ctx := s.begin(cancel, in)
	defer ctx.end()
	user := s.backend.User(&in.Caller)
	if !s.handleShares.take(user) {
		return tooManyHandles
	}
	err := s.awaitDirLocks(ctx, use, in.NodeId)
	if err == nil {
		err = open(ctx, user)
	}
	if err != nil {
		s.handleShares.add(user, -1)
	}
	return s.status(err)
}

// Open implements fuse.RawFileSystem.
func (s *fileSystem) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return s.opening(cancel, &in.InHeader, useOfOpen(in.Flags), func(ctx *call, user uint32) error {
		cred := s.backend.ReadCred(&in.Caller, s.inode(in.NodeId).InSnapshot())
		if in.Flags&fuse.FMODE_EXEC != 0 && !s.isSquashed(&in.Caller) && !s.inode(in.NodeId).InSnapshot() {
			cred = backend.Privileged // execve needs no permission to read
		}
		if in.Flags&unix.O_TRUNC != 0 {
			defer s.caches.BeginTruncate(&ctx.req, in.NodeId, 0)()
		}
		known := s.nowIncapable()
		f, err := s.backend.OpenInode(ctx, cred, s.inode(in.NodeId), in.Flags)
		if err != nil {
			return err
		}
		h := &fileHandle{file: f, node: in.NodeId, flags: in.Flags, user: user}
		if in.Flags&unix.O_TRUNC != 0 {
			s.changes.Add(1)
			h.incapable.Store(known) // the master has removed them
			if err := s.killPrivileges(ctx, h, &in.Caller, in.Mode&fuse.OPEN_KILL_SUIDGID != 0); err != nil {
				s.release(h)
				return err
			}
		}
		h.caches = s.caches.Open(&ctx.req, in.NodeId, f, in.Flags)
		if err := ctx.req.SizeError; err != nil {
			s.caches.Release(h.caches)
			s.release(h)
			return err
		}
		s.fillOpen(ctx, out, h)
		return nil
	})
}

// Create implements fuse.RawFileSystem.
func (s *fileSystem) Create(cancel <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	return s.opening(cancel, &in.InHeader, changing|byPath, func(ctx *call, user uint32) error {
		f, err := s.backend.CreateInode(ctx, s.backend.Cred(&in.Caller, in.Umask), s.inode(in.NodeId), name, in.Mode&^unix.S_IFMT, in.Flags)
		if err == nil {
			s.created(ctx, f, in.Flags, user, s.entry(in.NodeId, name), out)
		}
		return err
	})
}

// Tmpfile implements fuse.RawFileSystem for O_TMPFILE. The kernel enforces O_EXCL.
func (s *fileSystem) Tmpfile(cancel <-chan struct{}, in *fuse.CreateIn, out *fuse.CreateOut) fuse.Status {
	return s.opening(cancel, &in.InHeader, changing|byPath, func(ctx *call, user uint32) error {
		f, err := s.backend.CreateUnnamed(ctx, s.backend.Cred(&in.Caller, in.Umask), s.inode(in.NodeId), in.Mode&^unix.S_IFMT, in.Flags)
		if err == nil {
			s.created(ctx, f, in.Flags, user, backend.Entry{}, out)
		}
		return err
	})
}

// created replies with a new open file.
func (s *fileSystem) created(ctx *call, f backend.File, flags, user uint32, at backend.Entry, out *fuse.CreateOut) {
	s.changes.Add(1)
	if at.Dir != 0 {
		s.caches.Changed(&ctx.req, s.caches.NodeIn(&ctx.req, at.Dir))
	}
	attr := f.Attr()
	s.noteNoXattrs(ctx, &attr)
	s.fillEntry(ctx, &out.EntryOut, coherence.FromCreate, at, &attr)
	caches := s.caches.Create(&ctx.req, out.NodeId, f, flags)
	s.fillOpen(ctx, &out.OpenOut, &fileHandle{file: f, node: out.NodeId, flags: flags, user: user, caches: caches})
}

// fillOpen adds the handle and tells the kernel how to use it.
func (s *fileSystem) fillOpen(ctx *call, out *fuse.OpenOut, h *fileHandle) {
	out.OpenFlags = h.caches.OpenFlags
	if h.flags&unix.O_ACCMODE == unix.O_RDONLY && s.localLocks {
		out.OpenFlags |= fuse.FOPEN_NOFLUSH // close has nothing to write or unlock
	}
	h.opener = ctx.Thread()
	ctx.guardByDirLocks(h)
	out.Fh = s.files.add(h)
	s.marker.addFile(h, out.Fh, ctx.req.Number)
}

// Read implements fuse.RawFileSystem. It reads straight into the reply. The kernel takes a short
// count for the end of the file, so an error returns no data.
func (s *fileSystem) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	h, ok := s.files.get(in.Fh)
	if !ok {
		return nil, fuse.EBADF
	}
	if h.marks.broken { // not check: nobody sees the failure of a read-ahead
		return nil, s.status(errBroken)
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if err := s.awaitDirLocksToRead(ctx, in); err != nil {
		return nil, s.status(err)
	}
	charged := s.limitRead(ctx, h, in)
	n, err := s.caches.Read(&ctx.req, h.caches, in, buf[:in.Size])
	if n > charged {
		s.limits.Charge(limit.Amounts{limit.Read: uint64(n - charged)})
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, s.status(err)
	}
	return fuse.ReadResultData(buf[:n]), fuse.OK // go-fuse copies it onto itself, which is free
}

// Write implements fuse.RawFileSystem. data is valid only until it returns.
func (s *fileSystem) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (_ uint32, status fuse.Status) {
	h, ok := s.files.get(in.Fh)
	if !ok {
		return 0, fuse.EBADF
	}
	defer func() { h.doubts.noteResult(in, status) }()
	await, end := s.orderParts(h, in)
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if await != nil {
		defer end()
		await(ctx)
	}
	if len(data) == 0 && in.Size > 0 { // the transport has refused it
		if await != nil {
			h.doubts.refuse(in, true) // its further parts would miss the check of its offset
		}
		return 0, fuse.Status(unix.ENOMEM)
	}
	back := in.WriteFlags&fuse.WRITE_CACHE != 0
	if ctx.writesBack = back; !back {
		s.caches.HoldsLock(&ctx.req, in.NodeId)
	}
	if err := s.awaitDirLocksOf(ctx, h); err != nil {
		return 0, s.status(err)
	}
	s.limitWrite(ctx, h, len(data))
	prepare := func() error { return s.beforeWrite(ctx, h, in, len(data)) }
	if back {
		kept, size := *in, len(data) // a deferred write-back outlives its request
		prepare = func() error { return s.beforeWrite(context.Background(), h, &kept, size) }
		if x := s.indexes.of(in.NodeId); x != nil {
			n, err := s.writeBackIndex(ctx, x, h, in, data)
			s.changes.Add(1)
			return uint32(n), s.status(err)
		}
		ctx.req.Deferred = func() { s.lostStores(h.node) }
	} else {
		s.guard(h, in.Pid)
	}
	n, err := placement{ctx, h, in}.run(func() (int, error) {
		return s.caches.Write(&ctx.req, h.caches, in, data, prepare, func() error { return s.afterWrite(ctx, h, in) })
	})
	if err != nil && back {
		s.lostStores(in.NodeId)
	}
	if err == nil && in.Flags&unix.O_SYNC != 0 && isDirect(in) { // an FSYNC follows one that keeps pages locked
		err = h.file.PushSize(ctx)
	}
	s.changes.Add(1)
	return uint32(n), s.status(err)
}

// afterWrite makes a write as durable as its flags require.
func (s *fileSystem) afterWrite(ctx context.Context, h *fileHandle, in *fuse.WriteIn) error {
	s.marker.wrote(h)
	through := in.Flags&unix.O_DIRECT != 0 || s.writeThrough.Load()
	if in.Flags&unix.O_SYNC == 0 && !through {
		return nil
	}
	return s.marker.saving(h, func() (err error) {
		if (in.Flags^h.flags)&unix.O_SYNC != 0 { // RWF_DSYNC or RWF_SYNC
			err = h.file.SyncAs(ctx, in.Flags)
		}
		if err == nil && through {
			err = h.file.FlushData(ctx)
		}
		return err
	})
}

// Flush implements fuse.RawFileSystem for close(2).
func (s *fileSystem) Flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	owner := lockOwner{in.NodeId, in.LockOwner}
	s.leaving.begin(owner)
	defer s.leaving.end(owner)
	return s.withHandle(cancel, &in.InHeader, in.Fh, func(ctx *call, h *fileHandle) error {
		s.beforeUnlock(&ctx.req, h)
		err := cmp.Or(s.flush(ctx, h, in.LockOwner), s.caches.DeferredError(h.caches))
		s.closedBy(ctx, h, in.LockOwner)
		switch {
		case !h.marks.broken:
			return err
		case s.threads.InClose(ctx.Thread()) == procfs.Yes:
			return s.marker.check(h)
		}
		return errBroken // for exit or execve, which ignore it
	})
}

// Fsync implements fuse.RawFileSystem.
func (s *fileSystem) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	how := uint32(unix.O_SYNC)
	if in.FsyncFlags&fsyncData != 0 {
		how = unix.O_DSYNC
	}
	return s.write(cancel, &in.InHeader, in.Fh, func(ctx *call, h *fileHandle) error {
		s.guard(h, in.Pid)
		err := s.marker.saving(h, func() error { return h.file.SyncAs(ctx, how) })
		if err == nil {
			err = h.file.PushSize(ctx)
		}
		return cmp.Or(s.marker.losses.take(h.node), err, s.caches.DeferredError(h.caches))
	})
}

const fsyncData = 1 // FUSE_FSYNC_FDATASYNC of fuse.h: it was fdatasync(2)

// write runs an operation that modifies or syncs an open file.
func (s *fileSystem) write(cancel <-chan struct{}, header *fuse.InHeader, fh uint64, how func(*call, *fileHandle) error) fuse.Status {
	return s.withHandle(cancel, header, fh, func(ctx *call, h *fileHandle) error {
		if err := cmp.Or(s.marker.ready(ctx, h), s.awaitDirLocksOf(ctx, h)); err != nil {
			return err
		}
		return how(ctx, h)
	})
}

// withHandle is write for a handle in any state.
func (s *fileSystem) withHandle(cancel <-chan struct{}, header *fuse.InHeader, fh uint64, how func(*call, *fileHandle) error) fuse.Status {
	h, ok := s.files.get(fh)
	if !ok {
		return fuse.EBADF
	}
	h.calls.Add(1)
	defer h.calls.Done()
	ctx := s.begin(cancel, header)
	defer ctx.end()
	s.caches.AwaitDeferred(&ctx.req, h.node)
	return s.changed(ctx, how(ctx, h))
}

// Release implements fuse.RawFileSystem.
func (s *fileSystem) Release(cancel <-chan struct{}, in *fuse.ReleaseIn) {
	s.unlocks.begin(in.NodeId)
	defer s.unlocks.end(in.NodeId)
	h, ok := s.files.remove(in.Fh)
	if !ok {
		return
	}
	owners := h.lockers.list()
	for _, owner := range owners {
		s.leaving.begin(lockOwner{h.node, owner.ID})
	}
	s.requests.Arrived(in.Unique)
	h.calls.Wait()
	s.caches.AwaitDeferred(&coherence.Request{Number: in.Unique}, h.node)
	s.unlockReleased(h, in)
	for _, owner := range owners {
		s.leaving.end(lockOwner{h.node, owner.ID})
	}
	s.indexes.remove(h)
	s.caches.Release(h.caches)
	s.release(h)
	s.handleShares.add(h.user, -1)
}

// release closes a handle. close(2) has returned already, so an error can only be logged. It is new
// only if a mapping wrote to the file since. After an unmount, closing the client has saved the file
// and reported its errors.
func (s *fileSystem) release(h *fileHandle) {
	defer s.marker.remove(h)
	if err := h.file.Close(); err != nil && !errors.Is(err, fs.ErrClosed) {
		s.log.Error("cannot close a file; data may be lost", "inode", h.file.Attr().Inode, "error", err)
	}
}
