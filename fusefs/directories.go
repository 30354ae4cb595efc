package fusefs

import (
	"cmp"
	"context"
	"math"
	"sort"
	"sync"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// Offsets of the two names that a directory page does not hold.
const (
	cookieDot    = 1
	cookieDotDot = 2
)

// dirHandle is an open directory: a window of one page on a stream of entries.
// Offsets are cookies, which are stable, so any offset that was ever handed out
// can be gone back to (seekdir), in this handle or another (L17).
type dirHandle struct {
	ino  proto.InodeID
	user uint32 // who opened it

	mu      sync.Mutex // held while a request reads the directory
	record  succession.Ref
	offsets *shortOffsets // nil without inode32
	page    sizedPage     // in dirPages between requests
	from    uint64        // the cookie that the page begins after
	loaded  bool          // there is a page
	attrs   bool          // its entries have usable attributes
	all     bool          // the missing ones have been requested
	fetched time.Time     // before it was asked for
	changes uint64        // fileSystem.changes before it was asked for

	read   int  // entries in the pages since the start of the directory
	looked bool // one of them was looked up since
}

// OpenDir implements fuse.RawFileSystem. The kernel has checked the permission, and a later chmod
// does not affect the open directory.
func (s *fileSystem) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	return s.opening(cancel, &in.InHeader, byPath, func(ctx *call, user uint32) error {
		ino := s.inode(in.NodeId)
		// The kernel knows of no squashing, and in a snapshot only the mode that the directory had.
		if s.isSquashed(&in.Caller) || ino.InSnapshot() && s.searchCred(&in.Caller, ino, "").UID != 0 {
			// Listing the empty tail checks the permission.
			if _, err := s.backend.ReadDir(ctx, s.backend.ReadCred(&in.Caller, ino.InSnapshot()), ino, math.MaxInt64, client.NoAttrs); err != nil {
				return err
			}
		}
		if err := s.backend.OpenDir(ctx, ino); err != nil {
			return err
		}
		h := s.newDirHandle(ino, user)
		out.Fh = s.dirs.add(h)
		s.marker.addDir(h, out.Fh, in.NodeId, in.Unique)
		s.dirOpened(ino, out.Fh, in.Pid, user, false)
		return nil
	})
}

func (s *fileSystem) newDirHandle(ino proto.InodeID, user uint32) *dirHandle {
	h := &dirHandle{ino: ino, user: user}
	if s.inode32 {
		h.offsets = &shortOffsets{}
	}
	return h
}

// ReleaseDir implements fuse.RawFileSystem.
func (s *fileSystem) ReleaseDir(in *fuse.ReleaseIn) {
	if h, ok := s.dirs.remove(in.Fh); ok {
		s.marker.removeDir(h)
		s.dirPages.take(h)
		s.handleShares.add(h.user, -1)
		s.dirClosed(h.ino, in.Fh)
		s.backend.CloseDir(h.ino)
	}
}

// FsyncDir implements fuse.RawFileSystem: earlier changes of the directory's entries become durable
// (G2). The kernel does not announce an unmount, so fsync of the root also syncs all files;
// umount.distrifs relies on that.
func (s *fileSystem) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if in.NodeId != fuse.FUSE_ROOT_ID {
		inside := func(node uint64) bool {
			dir := s.caches.DirectoryOf(node) // the file itself if the kernel has forgotten its name
			return dir == node || dir == s.caches.DirectoryOf(in.NodeId)
		}
		return s.status(cmp.Or(s.backend.SyncDir(ctx, s.inode(in.NodeId)), s.lateError(ctx, inside)))
	}
	return s.status(s.syncRoot(ctx, in.Unique))
}

// ReadDirPlus implements fuse.RawFileSystem; the kernel sends no plain READDIR. It fills the reply
// from one page, and fetches the next only if that has nothing after the offset. An entry without
// attributes has node 0, and the kernel looks it up on demand.
func (s *fileSystem) ReadDirPlus(cancel <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	h, ok := s.dirs.get(in.Fh)
	if !ok {
		return fuse.EBADF
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if err := s.awaitDirLocksToList(ctx, in); err != nil {
		return s.status(err)
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	h.page, h.loaded = s.dirPages.take(h)
	defer func() {
		if h.loaded {
			s.dirPages.put(h, h.page)
		}
		h.page = sizedPage{}
	}()
	reply := dirReply{out: out, call: ctx}
	room := int(in.Size) / leastEntry
	for offset := h.offsets.resume(in.Offset); ; offset = h.lastCookie() {
		rest, err := s.entriesAfter(ctx, h, offset, room)
		if err != nil {
			return s.status(err)
		}
		rest = rest[:min(room, len(rest))]
		if reply.generations, err = s.liveGenerations(ctx, h, rest, offset < cookieDotDot); err != nil {
			return s.status(err)
		}
		if full := s.send(h, rest, offset, &reply); full || reply.sent > 0 || h.page.End {
			return fuse.OK
		}
	}
}

// leastEntry is the size of an entry with a name of one byte, in a reply: its attributes (fuse_entry_out, 128 bytes),
// fuse_dirent (24), and the name, filled up to 8.
const leastEntry = 128 + 24 + 8

// dirReply is a reply that is being filled.
type dirReply struct {
	out     *fuse.DirEntryList
	call    *call
	listing coherence.Listing
	now     time.Time // when it began to be filled
	sent    int       // entries in it

	entryTTL, attrTTL time.Duration // of names and attributes

	generations map[proto.InodeID]uint32 // see liveGenerations
}

// add appends an entry to a reply. It returns false if that is full.
func (s *fileSystem) add(a *dirReply, e fuse.DirEntry, attr *client.Attr) bool {
	entry := a.out.AddDirLookupEntry(e)
	if entry == nil {
		return false
	}
	a.sent++
	if attr != nil && !a.listing.Omits(attr) {
		attrTTL := a.attrTTL
		if !a.listing.Add(e.Name, attr) {
			attrTTL = 0
		}
		s.fillEntryFor(a.call, entry, attr, a.entryTTL, attrTTL)
		if s.backend.CacheTTL() > 0 {
			s.noXattrs.note(a.call.xattrSets, attr, a.now.Add(a.entryTTL))
		}
	}
	return true
}

// entriesAfter returns the entries after an offset, from the current page while that is usable.
// Offset 0 always fetches. room is how many entries the reply can hold.
func (s *fileSystem) entriesAfter(ctx context.Context, h *dirHandle, offset uint64, room int) ([]client.DirEntry, error) {
	h.looked = h.looked || s.lookedIn.has(h.ino)
	if h.loaded && offset > 0 && offset >= h.from {
		rest := h.after(offset)
		if len(rest) == 0 && h.page.End {
			return nil, nil
		}
		if len(rest) > 0 && s.serves(h, rest[:min(room, len(rest))]) {
			s.completeAttrs(ctx, h, rest)
			return rest, nil
		}
	}
	if err := s.load(ctx, h, offset); err != nil {
		return nil, err
	}
	rest := h.after(offset)
	s.completeAttrs(ctx, h, rest)
	return rest, nil
}

// load fetches the page after an offset.
func (s *fileSystem) load(ctx context.Context, h *dirHandle, offset uint64) error {
	from := offset
	if from <= cookieDotDot {
		from, h.read, h.looked = 0, 0, false
		s.lookedIn.forget(h.ino)
	}
	want := h.wants()
	if s.showsLive(h.ino) { // the inode numbers are among the attributes
		want = client.AllAttrs
	}
	fetched, changes := s.now(), s.changes.Load()
	page, err := s.backend.ReadDir(ctx, backend.Privileged, h.ino, from, want)
	if err != nil {
		return err
	}
	if !page.End && (len(page.Entries) == 0 || page.Entries[len(page.Entries)-1].Cookie <= from) {
		return proto.Ref{Inode: h.ino}.E(proto.Malformed, "read directory", "empty page before the end of the listing")
	}
	h.page, h.from, h.loaded, h.attrs, h.fetched, h.changes = sized(page), from, true, want != client.NoAttrs, fetched, changes
	if h.read += len(page.Entries); want == client.KnownAttrs && h.read >= attrsUnasked && !page.End {
		page.Entries[0].Attr = nil // a probe: see readdirplus.go
	}
	h.all = false
	return nil
}

// after returns the page's entries after a cookie, which may be that of a removed entry.
func (h *dirHandle) after(cookie uint64) []client.DirEntry {
	i := sort.Search(len(h.page.Entries), func(i int) bool { return h.page.Entries[i].Cookie > cookie })
	return h.page.Entries[i:]
}

func (h *dirHandle) lastCookie() uint64 {
	return h.page.Entries[len(h.page.Entries)-1].Cookie
}

// send appends entries to the reply, after "." and ".." if it starts there. It reports whether the
// reply is full.
func (s *fileSystem) send(h *dirHandle, entries []client.DirEntry, offset uint64, reply *dirReply) (full bool) {
	reply.now = s.now()
	number := func(ino proto.InodeID) uint64 { return s.number(ino, reply.generations[ino]) }
	dots := [...]fuse.DirEntry{
		{Name: ".", Ino: number(h.ino), Mode: fuse.S_IFDIR, Off: cookieDot},
		{Name: "..", Ino: number(s.parent(h)), Mode: fuse.S_IFDIR, Off: cookieDotDot},
	}
	for i := min(offset, cookieDotDot); i < cookieDotDot; i++ {
		if !s.add(reply, dots[i], nil) {
			return true
		}
	}
	reply.listing = s.caches.BeginListing(&reply.call.req, h.ino, len(entries) == 0)
	defer reply.listing.End()
	if reply.listing.Cacheable() {
		reply.entryTTL, reply.attrTTL = s.keep(h, entries, reply.now)
	}
	for i := range entries {
		e := &entries[i]
		attr := e.Attr
		if !e.Kept || reply.entryTTL == 0 {
			attr = nil
		}
		if !s.add(reply, fuse.DirEntry{Name: e.Name, Ino: number(e.Inode), Mode: e.Type, Off: h.offsets.next(e.Cookie)}, attr) {
			return true
		}
	}
	return false
}

// parent is the inode of "..", which does not lead out of the mount.
func (s *fileSystem) parent(h *dirHandle) proto.InodeID {
	if h.ino == s.root {
		return s.root
	}
	return h.page.Parent
}
