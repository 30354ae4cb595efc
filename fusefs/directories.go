package fusefs

import (
	"context"
	"math"
	"sort"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/hanwen/go-fuse/v2/fuse"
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
	ino proto.InodeID

	mu      sync.Mutex    // held while a request reads the directory
	offsets *shortOffsets // nil without inode32
	page    client.DirPage
	from    uint64    // the cookie that the page begins behind
	loaded  bool      // there is a page
	attrs   bool      // its entries have attributes that count,
	all     bool      // all that can be had
	fetched time.Time // before it was asked for
	changes uint64    // fileSystem.changes before it was asked for

	read   int  // entries in the pages since the start of the directory
	looked bool // one of them was looked up since
}

// OpenDir implements fuse.RawFileSystem. The kernel has checked the permission, once and for all:
// who has a directory open lists it, whatever its mode becomes.
func (s *fileSystem) OpenDir(cancel <-chan struct{}, in *fuse.OpenIn, out *fuse.OpenOut) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if s.isSquashed(&in.Caller) { // listing the empty tail checks the permission
		if _, err := s.backend.ReadDir(ctx, s.cred(&in.Caller, 0), s.inode(in.NodeId), math.MaxInt64, client.NoAttrs); err != nil {
			return s.status(err)
		}
	}
	ino := s.inode(in.NodeId)
	if err := s.backend.OpenDir(ctx, ino); err != nil {
		return s.status(err)
	}
	h := &dirHandle{ino: ino}
	if s.inode32 {
		h.offsets = &shortOffsets{}
	}
	out.Fh = s.dirs.add(h)
	return fuse.OK
}

// ReleaseDir implements fuse.RawFileSystem.
func (s *fileSystem) ReleaseDir(in *fuse.ReleaseIn) {
	if h, ok := s.dirs.remove(in.Fh); ok {
		s.backend.CloseDir(h.ino)
	}
}

// FsyncDir implements fuse.RawFileSystem: what was done to its names is durable then (G2).
// The kernel does not tell a filesystem of a umount before it is done; so the root stands
// for all: fsync of it saves what is unwritten in any file, too, and umount.distrifs asks
// for that.
func (s *fileSystem) FsyncDir(cancel <-chan struct{}, in *fuse.FsyncIn) fuse.Status {
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	if in.NodeId != fuse.FUSE_ROOT_ID {
		return s.status(s.backend.SyncDir(ctx, s.inode(in.NodeId)))
	}
	return s.status(s.backend.Sync(ctx))
}

// ReadDirPlus implements fuse.RawFileSystem; there are no requests for names alone (mount.go). It hands out
// entries behind the offset until the answer is full or the directory ends, and asks the client for more than one
// page only if the first had nothing left behind the offset. An entry whose attributes are not
// given has node 0: the kernel then looks it up when it needs to.
func (s *fileSystem) ReadDirPlus(cancel <-chan struct{}, in *fuse.ReadIn, out *fuse.DirEntryList) fuse.Status {
	h, ok := s.dirs.get(in.Fh)
	if !ok {
		return fuse.EBADF
	}
	ctx := s.begin(cancel, &in.InHeader)
	defer ctx.end()
	h.mu.Lock()
	defer h.mu.Unlock()
	answer := dirAnswer{out: out, sets: s.plain.sets.Load(), call: ctx}
	room := int(in.Size) / leastEntry
	for offset := h.offsets.resume(in.Offset); ; offset = h.lastCookie() {
		rest, err := s.behind(ctx, h, offset, room)
		if err != nil {
			return s.status(err)
		}
		if full := s.send(h, rest[:min(room, len(rest))], offset, &answer); full || answer.sent > 0 || h.page.End {
			return fuse.OK
		}
	}
}

// leastEntry is the size of an entry with a name of one byte, in an answer: its attributes (fuse_entry_out, 128 bytes),
// fuse_dirent (24), and the name, filled up to 8.
const leastEntry = 128 + 24 + 8

// dirAnswer is what a request is answered with.
type dirAnswer struct {
	out     *fuse.DirEntryList
	sets    uint64 // plainTable.sets when the request came
	call    *call
	tracked *reply    // nil without leases
	now     time.Time // when it began to be filled
	sent    int       // entries in it

	entryTTL, attrTTL time.Duration // of names and attributes
}

// add puts an entry into an answer; it is false when there is no more room.
func (s *fileSystem) add(a *dirAnswer, e fuse.DirEntry, attr *client.Attr) bool {
	entry := a.out.AddDirLookupEntry(e)
	if entry == nil {
		return false
	}
	a.sent++
	if attr != nil {
		node, attrTTL := s.node(attr.Inode), a.attrTTL
		if s.nodes.mayDropPages(node, attr) {
			s.notify(node, -1, 0) // the kernel ignores these attributes: it must not resize the file by them
		}
		if known := s.nodes.addLookup(node); a.tracked != nil {
			s.pending.addEntry(a.tracked, e.Name, node, known)
		}
		if !s.nodes.report(a.call, node, attr) {
			attrTTL = 0
		}
		s.nodes.with(node, func(n *nodeState) { n.cachedEntry = true })
		s.fillEntryFor(entry, attr, a.entryTTL, attrTTL)
		if s.backend.CacheTTL() > 0 {
			s.plain.note(a.sets, attr, a.now.Add(a.entryTTL))
		}
	}
	return true
}

// behind gives the entries of the page behind an offset, and sees to it that it
// is the right page: one from an earlier request serves while it can. From the start, all is read afresh.
// room is how many entries the answer holds at most.
func (s *fileSystem) behind(ctx context.Context, h *dirHandle, offset uint64, room int) ([]client.DirEntry, error) {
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

// load reads the page behind an offset.
func (s *fileSystem) load(ctx context.Context, h *dirHandle, offset uint64) error {
	from := offset
	if from <= cookieDotDot {
		from, h.read, h.looked = 0, 0, false
		s.lookedIn.forget(h.ino)
	}
	want := h.wants()
	fetched, changes := s.now(), s.changes.Load()
	page, err := s.backend.ReadDir(ctx, privileged, h.ino, from, want)
	if err != nil {
		return err
	}
	if !page.End && (len(page.Entries) == 0 || page.Entries[len(page.Entries)-1].Cookie <= from) {
		return proto.E(proto.Malformed, "read directory", "inode "+h.ino.String(), "empty page before the end of the listing")
	}
	h.page, h.from, h.loaded, h.attrs, h.fetched, h.changes = page, from, true, want != client.NoAttrs, fetched, changes
	if h.read += len(page.Entries); want == client.KnownAttrs && h.read >= attrsUnasked && !page.End {
		page.Entries[0].Attr = nil // whoever looks at attributes looks this one up, and has the next page come with them
	}
	h.all = false
	return nil
}

// after gives the entries of the page behind a cookie, which may be that of an
// entry that is gone.
func (h *dirHandle) after(cookie uint64) []client.DirEntry {
	i := sort.Search(len(h.page.Entries), func(i int) bool { return h.page.Entries[i].Cookie > cookie })
	return h.page.Entries[i:]
}

func (h *dirHandle) lastCookie() uint64 {
	return h.page.Entries[len(h.page.Entries)-1].Cookie
}

// send puts entries into the answer, "." and ".." first when it begins with them.
// It tells whether one found no room.
func (s *fileSystem) send(h *dirHandle, entries []client.DirEntry, offset uint64, answer *dirAnswer) (full bool) {
	answer.now = s.now()
	dots := [...]fuse.DirEntry{
		{Name: ".", Ino: s.number(h.ino), Mode: fuse.S_IFDIR, Off: cookieDot},
		{Name: "..", Ino: s.number(s.parent(h)), Mode: fuse.S_IFDIR, Off: cookieDotDot},
	}
	for i := min(offset, cookieDotDot); i < cookieDotDot; i++ {
		if !s.add(answer, dots[i], nil) {
			return true
		}
	}
	s.pending.listings.RLock()
	defer s.pending.listings.RUnlock()
	defer func() {
		if r := answer.tracked; r != nil && len(r.names) == 0 {
			s.retire(r)
		}
	}()
	leased := s.backend.CacheTTL() == 0
	if leased && len(entries) > 0 {
		answer.tracked = s.trackEntries(answer.call, h.ino)
	}
	if !leased || answer.tracked != nil {
		answer.entryTTL, answer.attrTTL = s.keep(h, entries, answer.now)
	}
	for i := range entries {
		e := &entries[i]
		attr := e.Attr
		if !e.Kept || answer.entryTTL == 0 {
			attr = nil
		} else if e.Type == fuse.S_IFDIR {
			s.homes.listed(e.Inode, entry{h.ino, e.Name})
		}
		if !s.add(answer, fuse.DirEntry{Name: e.Name, Ino: s.number(e.Inode), Mode: e.Type, Off: h.offsets.next(e.Cookie)}, attr) {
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
