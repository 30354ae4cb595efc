package client

import (
	"context"
	"io"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// File is an open file. It is safe for concurrent use; all files of one inode
// of one Client share size and unwritten data.
type File struct {
	ino   *inode
	cred  Cred   // of who opened it
	flags uint32 // of open(2)
	keep  bool
	ahead *readAhead // nil: none

	seen       uint64     // failures of the inode that were reported here; ino.mu
	closeError closeError // until the next sync; ino.mu
	locks      fileLocks
	closed     atomic.Bool

	posMu sync.Mutex
	pos   int64 // of Read, Write and Seek
}

// OpenInode opens a file by inode. Flags are those of open(2): access mode,
// O_TRUNC, O_APPEND, O_SYNC, O_DSYNC; others are ignored.
func (c *Client) OpenInode(ctx context.Context, cred Cred, ino proto.InodeID, flags uint32) (*File, error) {
	i := c.acquire(ino)
	f, err := c.openHeld(ctx, cred, i, flags)
	if err != nil {
		c.giveBack(i)
	}
	return f, err
}

func (c *Client) openHeld(ctx context.Context, cred Cred, i *inode, flags uint32) (*File, error) {
	if f := c.openHere(cred, i, flags); f != nil {
		return f, nil
	}
	truncate := flags&unix.O_TRUNC != 0
	if truncate {
		if err := i.writing.acquire(ctx, "open"); err != nil {
			return nil, err
		}
		defer i.writing.release()
		resume, err := i.overtake(ctx, "open")
		if err != nil {
			return nil, err
		}
		defer resume()
	}
	var own *metacache.Mutation
	if truncate {
		own = c.cache.BeginMutation(i.id)
	}
	began := c.cache.Begin()
	asked := c.locations.asking()
	reply, err := c.sendOpen(ctx, cred, i.id, flags)
	if own != nil {
		own.End(reply.GetGrants(), err)
	}
	if err != nil {
		return nil, err
	}
	attr := wire.Attr(reply.Attr)
	if flags&unix.O_ACCMODE != unix.O_RDONLY || truncate {
		if err := c.refuseNameless("open", &attr); err != nil {
			return nil, err
		}
	}
	if own != nil {
		own.PutAttr(&attr)
	} else {
		c.cache.Admit(began, reply.Grants).PutAttr(&attr)
	}
	same := c.sawFile(&attr, asked)
	f := i.attach(cred, flags, attr, same && !truncate)
	if truncate {
		i.emptied()
	}
	for _, chunk := range reply.Chunks {
		c.locations.putAsked(asked, i.id, chunk.Index, locationOf(chunk))
	}
	return f, nil
}

// sendOpen asks the master to count an open. With O_TRUNC it changes the file.
func (c *Client) sendOpen(ctx context.Context, cred Cred, ino proto.InodeID, flags uint32) (*pb.OpenReply, error) {
	ticket := c.sessions.Ticket()
	reply, on, err := session.Mutate(ctx, c.sessions, cred, "open", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.OpenReply, error) {
		return c.master.Open(ctx, &pb.OpenRequest{Caller: who, Inode: uint64(ino), Flags: flags, Locations: openLocations})
	})
	if err != nil {
		c.sessions.OpenFailed(err)
		return nil, err
	}
	c.sessions.Opened(on, ino, ticket)
	return reply, nil
}

// CreateInode makes a regular file and opens it, or opens the file of that name
// unless flags have O_EXCL. Mode holds permission bits.
func (c *Client) CreateInode(ctx context.Context, cred Cred, parent proto.InodeID, name string, mode, flags uint32) (*File, error) {
	key := metacache.Key{Dir: parent, Name: name}
	if f := c.createHere(ctx, cred, key, mode, flags); f != nil {
		return f, nil
	}
	ticket := c.sessions.Ticket()
	own := c.cache.BeginEntryMutation(key)
	reply, on, err := c.sendCreate(ctx, cred, parent, name, mode, flags)
	own.End(reply.GetGrants(), err)
	if err != nil {
		c.sessions.OpenFailed(err)
		return nil, err
	}
	attr := wire.Attr(reply.Attr)
	own.PutAttr(&attr)
	own.PutEntry(key, attr.Inode, reply.ParentChange)
	i := c.acquire(attr.Inode)
	c.sessions.Opened(on, attr.Inode, ticket)
	same := false
	if reply.Created {
		c.locations.begin(attr.Inode, attr.Change)
	} else {
		same = c.sawFile(&attr, c.locations.asking())
	}
	truncate := !reply.Created && flags&unix.O_TRUNC != 0
	f := i.attach(cred, flags, attr, same && !truncate)
	if reply.Created {
		i.begins()
		c.prefetch.AfterCreate(ctx, parent)
	}
	if reply.Created && reply.Chunk.GetChunk() != 0 {
		c.locations.put(i.id, 0, locationOf(reply.Chunk))
	}
	if truncate {
		if err := i.empty(ctx, cred); err != nil {
			return nil, errorAfterClose(f, err)
		}
	}
	return f, nil
}

// CreateUnnamed makes a regular file without a name in a directory and opens it, as
// O_TMPFILE does. It goes when it is closed, unless Link has given it a name by then.
func (c *Client) CreateUnnamed(ctx context.Context, cred Cred, parent proto.InodeID, mode, flags uint32) (*File, error) {
	ticket := c.sessions.Ticket()
	began := c.cache.Begin()
	reply, on, err := session.Mutate(ctx, c.sessions, cred, "create", "a file without a name in "+wire.InodeName(parent), func(ctx context.Context, who *pb.Caller) (*pb.CreateReply, error) {
		return c.master.CreateUnnamed(ctx, &pb.CreateUnnamedRequest{Caller: who, Parent: uint64(parent), Mode: mode, Flags: flags})
	})
	if err != nil {
		c.sessions.OpenFailed(err)
		return nil, err
	}
	attr := wire.Attr(reply.Attr)
	c.cache.Admit(began, reply.Grants).PutAttr(&attr)
	i := c.acquire(attr.Inode)
	c.sessions.Opened(on, attr.Inode, ticket)
	c.locations.begin(attr.Inode, attr.Change)
	f := i.attach(cred, flags, attr, false)
	if reply.Chunk.GetChunk() != 0 {
		c.locations.put(i.id, 0, locationOf(reply.Chunk))
	}
	return f, nil
}

// sendCreate makes or finds the file. A new one gets its first chunk with it,
// so that writing a small file costs no more calls than create and commit. One that was
// there is not truncated with it, since that takes the tokens of the inode that it turns out to be.
func (c *Client) sendCreate(ctx context.Context, cred Cred, parent proto.InodeID, name string, mode, flags uint32) (*pb.CreateReply, *session.Session, error) {
	return session.Mutate(ctx, c.sessions, cred, "create", wire.EntryName(parent, name), func(ctx context.Context, who *pb.Caller) (*pb.CreateReply, error) {
		return c.master.Create(ctx, &pb.CreateRequest{
			Caller: who, Parent: uint64(parent), Name: []byte(name), Mode: mode,
			Exclusive: flags&unix.O_EXCL != 0,
			Open:      true, Flags: flags, Assign: flags&unix.O_ACCMODE != unix.O_RDONLY,
		})
	})
}

func errorAfterClose(f *File, err error) error {
	if closeErr := f.Close(); closeErr != nil {
		f.ino.c.opts.Logger.Warn("closing after a failed open", "error", closeErr)
	}
	return err
}

// attach makes a File of a held inode.
func (i *inode) attach(cred Cred, flags uint32, attr Attr, keep bool) *File {
	i.mu.Lock()
	defer i.mu.Unlock()
	f := &File{ino: i, cred: cred, flags: flags, keep: keep, seen: i.failures}
	if i.c.opts.ReadAhead >= pieceSize {
		f.ahead = i.newReadAhead()
	}
	i.absorb(attr, keep)
	if !keep {
		i.content++
		i.durable = false
	}
	i.files[f] = struct{}{}
	return f
}

func (i *inode) newReadAhead() *readAhead {
	c := i.c
	return &readAhead{
		load:    i.load,
		reserve: func() bool { return c.background.Err() == nil && c.readBudget.TryAcquire(pieceSize) },
		release: func() { c.readBudget.Release(pieceSize) },
		spawn:   c.workers.Go,
		max:     c.opts.ReadAhead,
	}
}

// Inode that is open.
func (f *File) Inode() proto.InodeID { return f.ino.id }

// Attr is what this client knows of the file without asking: as of the open, a
// later answer of the master, or a write.
func (f *File) Attr() Attr {
	f.ino.mu.Lock()
	defer f.ino.mu.Unlock()
	return f.ino.c.atimes.Overlay(f.ino.merge(f.ino.attr))
}

// KeepCache tells whether what the kernel cached at an earlier open of this
// inode through this client is still right.
func (f *File) KeepCache() bool { return f.keep }

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, off int64) (int, error) {
	return f.ReadAtContext(context.Background(), p, off)
}

// ReadAtContext reads like ReadAt: io.EOF with less than len(p) bytes at the
// end of the file.
func (f *File) ReadAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	if err := f.check("read", unix.O_WRONLY); err != nil {
		return 0, err
	}
	n, err := f.ino.read(ctx, f.ahead, p, off)
	if (err == nil || err == io.EOF) && f.flags&unix.O_NOATIME == 0 {
		f.ino.accessed()
	}
	return n, err
}

// WriteAt implements io.WriterAt. With O_APPEND, off is ignored.
func (f *File) WriteAt(p []byte, off int64) (int, error) {
	return f.WriteAtContext(context.Background(), p, off)
}

// WriteAtContext writes like WriteAt. It returns when p has been taken over,
// not when it is written: errors of that come with a later write, Sync, Flush
// or Close, once per File. With O_SYNC or O_DSYNC it includes a Sync. While the
// cluster is full it waits for the chunkservers, and so returns NoSpace itself.
func (f *File) WriteAtContext(ctx context.Context, p []byte, off int64) (int, error) {
	return f.write(ctx, p, nil, placement{off: off, atEnd: f.flags&unix.O_APPEND != 0})
}

// AppendContext and PlaceAt are WriteAtContext with O_APPEND and without, whatever the
// file was opened with: fcntl(2) may have changed that since. found, unless nil, is told the offset before
// anybody can see the bytes; it must not wait.
func (f *File) AppendContext(ctx context.Context, p []byte, found func(off int64)) (int, error) {
	return f.write(ctx, p, nil, placement{atEnd: true, found: found})
}

// PlaceAt writes at off: see AppendContext.
func (f *File) PlaceAt(ctx context.Context, p []byte, off int64) (int, error) {
	return f.write(ctx, p, nil, placement{off: off})
}

// HandOver is PlaceAt for all bytes of a piece, which is the file's from then on. If they fill a piece of the file
// (FillsPiece), they are not copied.
func (f *File) HandOver(ctx context.Context, piece *Piece, off int64) (int, error) {
	if !FillsPiece(off, len(piece.Bytes)) {
		defer piece.Release()
		return f.PlaceAt(ctx, piece.Bytes, off)
	}
	n, err := f.write(ctx, piece.Bytes, piece, placement{off: off})
	if n == 0 {
		piece.Release()
	}
	return n, err
}

// WriteMappedAt writes what was changed through a mapping of the file: like
// PlaceAt, but it does not wait for a recall that has the kernel write mapped pages back.
func (f *File) WriteMappedAt(ctx context.Context, p []byte, off int64) (int, error) {
	return f.write(ctx, p, nil, placement{off: off, mapped: true})
}

func (f *File) write(ctx context.Context, p []byte, piece *Piece, place placement) (int, error) {
	if err := f.check("write", unix.O_RDONLY); err != nil {
		return 0, err
	}
	n, err := f.ino.write(ctx, f, p, piece, place)
	if err == nil {
		err = f.SyncAs(ctx, f.flags)
	}
	return n, err
}

// SyncAs does what a write is followed by where flags of open(2) have O_SYNC or O_DSYNC.
func (f *File) SyncAs(ctx context.Context, flags uint32) error {
	switch {
	case flags&unix.O_SYNC == unix.O_SYNC: // which has O_DSYNC in it
		return f.Sync(ctx)
	case flags&unix.O_DSYNC != 0:
		return f.SyncData(ctx)
	}
	return nil
}

// check refuses a closed file and one opened with the access mode that forbids op.
func (f *File) check(op string, forbidden uint32) error {
	if f.closed.Load() || f.flags&unix.O_ACCMODE == forbidden {
		return proto.E(proto.BadHandle, op, wire.InodeName(f.ino.id), "the file is not open for this")
	}
	return nil
}

// Flush is what close(2) waits for: every write has reached every replica of
// its chain, and the master has size and chunks.
func (f *File) Flush(ctx context.Context) error { return f.finish(ctx, false) }

// Sync is fsync(2): Flush, and the bytes are on stable storage on every replica.
func (f *File) Sync(ctx context.Context) error { return f.finish(ctx, true) }

// SyncData is fdatasync(2): Sync, but for the time of the last write.
func (f *File) SyncData(ctx context.Context) error { return f.finished(ctx, true, f.ino.syncData(ctx)) }

func (f *File) finish(ctx context.Context, sync bool) error {
	return f.finished(ctx, sync, f.ino.flush(ctx, sync))
}

// finished ends a flush, unless that was interrupted: what was done to names before is safe, too, then. It
// returns what this File has not reported yet.
func (f *File) finished(ctx context.Context, sync bool, interrupt error) error {
	if interrupt == nil {
		interrupt = f.ino.arrive(ctx, sync)
	}
	f.ino.mu.Lock()
	defer f.ino.mu.Unlock()
	if err := f.takeError(); err != nil {
		return err
	}
	if err := f.closeError.err; sync && err != nil {
		f.closeError = closeError{}
		return err
	}
	return interrupt
}

// takeError returns an error of writing that this File has not reported yet,
// once (L10); ino.mu is held.
func (f *File) takeError() error {
	if len(f.locks.unreported) > 0 {
		return f.reportLostLock()
	}
	if f.seen == f.ino.failures {
		return nil
	}
	f.seen = f.ino.failures
	return f.ino.failure
}

// Truncate cuts or extends the file to size bytes.
func (f *File) Truncate(ctx context.Context, size int64) error {
	if err := f.check("truncate", unix.O_RDONLY); err != nil {
		return err
	}
	if size < 0 {
		return proto.E(proto.Invalid, "truncate", wire.InodeName(f.ino.id), "negative size")
	}
	want := uint64(size)
	_, err := f.ino.truncate(ctx, f, f.cred, SetAttr{Size: &want})
	return err
}

// SetAttr is Client.SetAttr through an open file: a change of size fails after a lock was lost.
func (f *File) SetAttr(ctx context.Context, cred Cred, set SetAttr) (Attr, error) {
	if set.Size == nil {
		return f.ino.c.SetAttr(ctx, cred, f.ino.id, set)
	}
	if f.closed.Load() {
		return Attr{}, proto.E(proto.BadHandle, "truncate", wire.InodeName(f.ino.id), "the file is closed")
	}
	return f.ino.truncate(ctx, f, cred, set)
}

// Close flushes and gives the open file back, whatever the flush says.
func (f *File) Close() error {
	if f.closed.Swap(true) {
		return proto.E(proto.BadHandle, "close", wire.InodeName(f.ino.id), "the file is closed already")
	}
	i := f.ino
	err := f.finish(context.Background(), false)
	if f.ahead != nil {
		f.ahead.close()
	}
	i.mu.Lock()
	delete(i.files, f)
	f.unfence()
	i.mu.Unlock()
	i.c.giveBack(i)
	i.c.trimUnsynced()
	return err
}

// Read implements io.Reader at the file's own position.
func (f *File) Read(p []byte) (int, error) {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	if len(p) == 0 {
		return 0, nil
	}
	n, err := f.ReadAt(p, f.pos)
	f.pos += int64(n)
	if n > 0 && err == io.EOF {
		err = nil
	}
	return n, err
}

// Write implements io.Writer at the file's own position, or with O_APPEND at its end. The position
// is then after the bytes written.
func (f *File) Write(p []byte) (int, error) {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	start := f.pos
	place := placement{off: start}
	if f.flags&unix.O_APPEND != 0 {
		place = placement{atEnd: true, found: func(end int64) { start = end }}
	}
	n, err := f.write(context.Background(), p, nil, place)
	if n > 0 {
		f.pos = start + int64(n)
	}
	return n, err
}

// Seek implements io.Seeker.
func (f *File) Seek(offset int64, whence int) (int64, error) {
	f.posMu.Lock()
	defer f.posMu.Unlock()
	if f.closed.Load() {
		return 0, proto.E(proto.BadHandle, "seek", wire.InodeName(f.ino.id), "the file is closed")
	}
	base := int64(0)
	switch whence {
	case io.SeekStart:
	case io.SeekCurrent:
		base = f.pos
	case io.SeekEnd:
		if err := f.ino.refresh(context.Background()); err != nil { // another client may have appended
			return 0, err
		}
		base = int64(f.Attr().Size)
	default:
		return 0, proto.E(proto.Invalid, "seek", wire.InodeName(f.ino.id), "whence")
	}
	if base+offset < 0 {
		return 0, proto.E(proto.Invalid, "seek", wire.InodeName(f.ino.id), "before the start of the file")
	}
	f.pos = base + offset
	return f.pos, nil
}
