package fusefs

import (
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

// fileHandle is an open file.
type fileHandle struct {
	file     file
	flags    uint32 // of the open
	bypasses bool   // the page cache (bypass.go)

	incapable atomic.Pointer[incapable] // nil: not known

	lockers lockOwners
}

// Open implements fuse.RawFileSystem.
func (s *fileSystem) Open(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	cred := s.cred(&in.Caller, 0)
	if in.Flags&fuse.FMODE_EXEC != 0 && !s.isSquashed(&in.Caller) {
		cred = privileged // execve needs no permission to read
	}
	if in.Flags&unix.O_TRUNC != 0 {
		defer s.nodes.beginTruncate(ctx, in.NodeId, 0)()
	}
	known := s.nowIncapable()
	f, err := s.backend.OpenInode(ctx, cred, s.inode(in.NodeId), in.Flags)
	if err != nil {
		return s.status(err)
	}
	h := &fileHandle{file: f, flags: in.Flags}
	if in.Flags&unix.O_TRUNC != 0 {
		s.changes.Add(1)
		h.incapable.Store(known) // truncation at the master saw to it
		if err := s.killPrivileges(ctx, h, &in.Caller, in.Mode&fuse.OPEN_KILL_SUIDGID != 0); err != nil {
			s.release(h)
			return s.status(err)
		}
	}
	s.refresh(in.NodeId, f)
	s.fillOpen(out, in.NodeId, h)
	if in.Flags&unix.O_TRUNC == 0 { // else READs may be waiting for this reply
		attr := f.Attr()
		s.preparePages(ctx, &attr) // mappings and splice do not ask for attributes
	}
	return fuse.OK
}

// refresh has the kernel ask for the attributes of a file that was just found to have these, if it may know others: its
// reads go by the size that it knows, and drop pages by the time of the last write. What it was told last says enough under leases
// alone: else it may have taken the older one of two answers that overtook each other. This does not wait, as only pages would make it.
func (s *fileSystem) refresh(node uint64, f file) {
	if attr := f.Attr(); s.backend.CacheTTL() > 0 || !s.told.is(&attr) {
		s.notify(node, -1, 0)
	}
}

// Create implements fuse.RawFileSystem.
func (s *fileSystem) Create(cancel <-chan struct{}, in *fuse.CreateIn, name string, out *fuse.CreateOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	f, err := s.backend.CreateInode(ctx, s.cred(&in.Caller, in.Umask), s.inode(in.NodeId), name, in.Mode&^unix.S_IFMT, in.Flags)
	if err != nil {
		return s.status(err)
	}
	s.created(ctx, f, in.Flags, entry{s.inode(in.NodeId), name}, out)
	return fuse.OK
}

// Tmpfile implements fuse.RawFileSystem: O_TMPFILE. The kernel itself sees to it
// that a file opened with O_EXCL gets no name.
func (s *fileSystem) Tmpfile(cancel <-chan struct{}, in *fuse.CreateIn, out *fuse.CreateOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	f, err := s.backend.CreateUnnamed(ctx, s.cred(&in.Caller, in.Umask), s.inode(in.NodeId), in.Mode&^unix.S_IFMT, in.Flags)
	if err != nil {
		return s.status(err)
	}
	s.created(ctx, f, in.Flags, entry{}, out)
	return fuse.OK
}

// created answers with a file that is open.
func (s *fileSystem) created(ctx *call, f file, flags uint32, at entry, out *fuse.CreateOut) {
	s.changes.Add(1)
	if at.dir != 0 {
		s.outdate(ctx.thread, s.node(at.dir))
	}
	h := &fileHandle{file: f, flags: flags, bypasses: s.mayBypass && at.dir != 0 && bypassSuits(flags)}
	attr := f.Attr()
	s.notePlain(ctx, &attr)
	s.fillEntry(ctx, &out.EntryOut, fromCreate, at, &attr)
	s.fillOpen(&out.OpenOut, out.NodeId, h)
}

// fillOpen adds the handle and tells the kernel how to use it.
func (s *fileSystem) fillOpen(out *fuse.OpenOut, node uint64, h *fileHandle) {
	lacksBases := h.flags&unix.O_ACCMODE == unix.O_RDWR && s.bases.open(node) && s.nodes.hasPages(node)
	if h.file.KeepCache() && !lacksBases {
		out.OpenFlags |= fuse.FOPEN_KEEP_CACHE
	}
	if h.flags&unix.O_ACCMODE == unix.O_RDONLY && s.localLocks {
		out.OpenFlags |= fuse.FOPEN_NOFLUSH // nothing of this handle is to be written or unlocked at close
	}
	// An append goes where the file ends, which the kernel does not know for sure:
	// its page cache would keep the bytes at the wrong place. And writes past the
	// cache need not wait for each other. But a readable descriptor must stay mappable (appends.go).
	if h.flags&(unix.O_APPEND|unix.O_DIRECT) != 0 && (!s.noDirectMmap || h.flags&unix.O_ACCMODE == unix.O_WRONLY) {
		h.bypasses = true
		out.OpenFlags |= fuse.FOPEN_PARALLEL_DIRECT_WRITES
	}
	if h.bypasses {
		out.OpenFlags |= fuse.FOPEN_DIRECT_IO
	}
	s.nodes.countReader(node, h, 1)
	out.Fh = s.files.add(h)
}

// Read implements fuse.RawFileSystem. The bytes go straight into the buffer of
// the answer. Less than asked for is the end of the file to the kernel, so an
// error is never answered with the bytes that came before it.
func (s *fileSystem) Read(cancel <-chan struct{}, in *fuse.ReadIn, buf []byte) (fuse.ReadResult, fuse.Status) {
	h, ok := s.files.get(in.Fh)
	if !ok {
		return nil, fuse.EBADF
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	var n int
	var err error
	if in.ReadFlags&fuse.READ_LOCKOWNER == 0 { // pages are nobody's own
		n, err = s.readPages(ctx, h, in, buf[:in.Size])
	} else {
		s.writing.read(ctx, in, false, func() {
			n, err = h.file.ReadAtContext(ctx, buf[:in.Size], int64(in.Offset))
		})
	}
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, s.status(err)
	}
	return inPlace(buf[:n]), fuse.OK
}

// inPlace are the bytes of an answer that lie where they belong already.
type inPlace []byte

// Bytes implements fuse.ReadResult.
func (b inPlace) Bytes([]byte) ([]byte, fuse.Status) { return b, fuse.OK }

// Size implements fuse.ReadResult.
func (b inPlace) Size() int { return len(b) }

// Done implements fuse.ReadResult.
func (b inPlace) Done() {}

// Readv is what go-fuse has the bytes put into the answer with.
func (b inPlace) Readv(dst [][]byte) (int, fuse.Status) {
	if len(b) == 0 || len(dst) == 1 && &dst[0][0] == &b[0] {
		return len(b), fuse.OK
	}
	n := 0
	for _, part := range dst {
		n += copy(part, b[n:])
	}
	return n, fuse.OK
}

// Write implements fuse.RawFileSystem. The data is go-fuse's again on return.
func (s *fileSystem) Write(cancel <-chan struct{}, in *fuse.WriteIn, data []byte) (uint32, fuse.Status) {
	h, ok := s.files.get(in.Fh)
	if !ok {
		return 0, fuse.EBADF
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if in.WriteFlags&fuse.WRITE_CACHE == 0 {
		defer s.repairGap(ctx, h, in.NodeId, in.Offset)()
	}
	if h.writesDirect(in) && in.WriteFlags&fuse.WRITE_CACHE == 0 {
		s.awaitCut(ctx, in.NodeId, true)
	}
	w := s.writing.begin(in, data)
	defer s.endWrite(in.Unique, w)
	buffered := !w.back && !h.writesDirect(in)
	if buffered {
		if err := s.nodes.checkUncut(ctx, w); err != nil {
			return 0, s.status(err)
		}
	}
	if buffered || w.back {
		defer s.beginPageWrite(ctx, h, w)()
	}
	if err := s.beforeWrite(ctx, h, in, w); err != nil {
		return 0, s.status(err)
	}
	n, err := s.writeTo(ctx, h, in, w)
	s.changes.Add(1)
	if err == nil && (in.Flags^h.flags)&unix.O_SYNC != 0 { // RWF_DSYNC, RWF_SYNC: the file itself was opened without
		err = h.file.SyncAs(ctx, in.Flags)
	}
	if err == nil && s.strictDirect && in.Flags&unix.O_DIRECT != 0 {
		err = h.file.FlushData(ctx)
	}
	if err != nil {
		return 0, s.status(err)
	}
	if in.Flags&unix.O_APPEND != 0 && h.file.Attr().Size != in.Offset+uint64(n) {
		s.dropLater(in.NodeId) // the kernel takes the bytes to be at its offset
	}
	if in.WriteFlags&fuse.WRITE_CACHE == 0 {
		s.nodes.wrote(in.NodeId, w.end)
		s.backend.Written(s.inode(in.NodeId))
	}
	return uint32(n), fuse.OK
}

// writesDirect tells whether a WRITE bypasses the page cache: only those name a lock owner.
func (h *fileHandle) writesDirect(in *fuse.WriteIn) bool {
	return h.bypasses || in.WriteFlags&fuse.WRITE_LOCKOWNER != 0
}

// writeTo goes by the flags that the file has now, not those it was opened with. What a
// mapping changed comes through any handle of the file.
func (s *fileSystem) writeTo(ctx context.Context, h *fileHandle, in *fuse.WriteIn, w *writeSpan) (int, error) {
	off := int64(in.Offset)
	switch {
	case w.back:
		s.bypasses.mend(w)
		return s.writeBack(ctx, h, w)
	case in.Flags&unix.O_APPEND != 0 && !h.writesDirect(in):
		return s.appendBuffered(ctx, h, w)
	case in.Flags&unix.O_APPEND != 0:
		// What is being written back by now goes no further than the file does.
		return h.file.AppendContext(ctx, w.data, func(end int64) { s.bypasses.cover(w, end) })
	case h.writesDirect(in) && s.nodes.hasPages(w.node):
		s.bypasses.cover(w, off)
		await(ctx, s.writing.writtenBack(&w.span)) // they were not mended
	case client.FillsPiece(off, len(w.data)):
		if piece := s.takes(in.Unique); piece != nil {
			return h.file.HandOver(ctx, piece, off)
		}
	}
	return h.file.PlaceAt(ctx, w.data, off)
}

// Flush implements fuse.RawFileSystem: it is what close waits for.
func (s *fileSystem) Flush(cancel <-chan struct{}, in *fuse.FlushIn) fuse.Status {
	return s.write(cancel, &in.InHeader, in.Fh, func(ctx context.Context, h *fileHandle) error {
		err := h.file.FlushFor(ctx, in.LockOwner)
		s.closedBy(ctx, h, in.LockOwner)
		return err
	})
}

// Fsync implements fuse.RawFileSystem.
func (s *fileSystem) Fsync(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	return s.write(cancel, &in.InHeader, in.Fh, func(ctx context.Context, h *fileHandle) error {
		if in.FsyncFlags&fsyncData != 0 {
			return h.file.SyncAs(ctx, unix.O_DSYNC)
		}
		return h.file.SyncAs(ctx, unix.O_SYNC)
	})
}

const fsyncData = 1 // FUSE_FSYNC_FDATASYNC of fuse.h: it was fdatasync(2)

// write has a handle's bytes written out.
func (s *fileSystem) write(cancel <-chan struct{}, header *fuse.InHeader, fh uint64, how func(context.Context, *fileHandle) error) fuse.Status {
	h, ok := s.files.get(fh)
	if !ok {
		return fuse.EBADF
	}
	ctx := s.begin(cancel, header)
	defer ctx.end()
	return s.changed(ctx, how(ctx, h))
}

// Release implements fuse.RawFileSystem.
func (s *fileSystem) Release(cancel <-chan struct{}, in *fuse.ReleaseIn) {
	s.unlocks.begin(in.NodeId)
	defer s.unlocks.end(in.NodeId)
	s.arrivals.come(in.Unique)
	if h, ok := s.files.remove(in.Fh); ok {
		if h.flags&unix.O_ACCMODE == unix.O_RDWR {
			s.bases.close(in.NodeId)
		}
		s.nodes.countReader(in.NodeId, h, -1)
		s.unlockReleased(h, in)
		s.release(h)
	}
}

// release closes a handle that nobody waits for: close(2) has answered already,
// and an error is new only if bytes were written through a mapping after it.
func (s *fileSystem) release(h *fileHandle) {
	if err := h.file.Close(); err != nil {
		s.log.Error("cannot close a file; data may be lost", "inode", h.file.Attr().Inode, "error", err)
	}
}
