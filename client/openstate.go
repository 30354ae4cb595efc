package client

import (
	"context"
	"iter"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/retry"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// This file connects the state of open files to the metadata cache.

// merged absorbs attributes of the master and merges what it does not know yet. An
// answer that a commit overtook gives way to what is known since: it lacks bytes that are
// not unwritten any more.
func (c *Client) merged(attr Attr, own bool) Attr {
	if ino := c.lookupOpen(attr.Inode); ino != nil {
		ino.mu.Lock()
		defer ino.mu.Unlock()
		ino.absorb(attr, own)
		attr = ino.merge(ino.attr)
	}
	return c.atimes.Overlay(attr)
}

// changedHere takes in attributes that a change here has made.
func (c *Client) changedHere(attr Attr, at writeback.Mark) Attr {
	c.locations.ownChange(attr.Inode, attr.Change)
	if i := c.lookupOpen(attr.Inode); i != nil {
		i.mu.Lock()
		i.behind = at
		i.mu.Unlock()
	}
	return c.merged(attr, true)
}

// arrive waits until what was done to a file here has arrived at the master, or with sync
// is durable, and all that was done before.
func (i *inode) arrive(ctx context.Context, sync bool) error {
	i.mu.Lock()
	at, made := i.behind, i.made
	i.mu.Unlock()
	if made != (writeback.Mark{}) {
		i.c.queue.ClosedNew(at == made)
	}
	if sync {
		return i.c.queue.Sync(ctx)
	}
	return i.c.queue.AwaitReceived(ctx, i.id, at)
}

// openFiles implements writeback.Files and metacache.Files.
type openFiles struct{ *Client }

func (c openFiles) Fail(ino proto.InodeID, err error) (open bool) {
	c.locations.begin(ino, 0)
	i := c.holdIfOpen(ino)
	if i == nil {
		return false
	}
	defer c.giveBack(i)
	i.mu.Lock()
	defer i.mu.Unlock()
	i.forgetState()
	i.fail(err)
	return true
}

// writeBack brings what is unwritten of a file to its chunkservers and the master.
// Failures stick to the open files (L10).
func (c *Client) writeBack(ino proto.InodeID) {
	i := c.holdIfOpen(ino)
	if i == nil {
		return
	}
	defer c.giveBack(i)
	for delay := retry.MinDelay; ; delay = min(2*delay, retry.MaxDelay) {
		err := i.flush(c.background, false)
		i.mu.Lock()
		done := i.lost != nil || !i.unfinished(false)
		i.mu.Unlock()
		if done || retry.Sleep(c.background, delay) != nil {
			return
		}
		c.opts.Logger.Warn("write back for another client: trying on", "inode", uint64(ino), "error", err)
	}
}

// forgetPlaces forgets where the chunks of a file are: others may take them from it.
func (c *Client) forgetPlaces(ino proto.InodeID) {
	c.locations.dropFrom(ino, 0)
	i := c.holdIfOpen(ino)
	if i == nil {
		return
	}
	defer c.giveBack(i)
	i.mu.Lock()
	defer i.mu.Unlock()
	for _, st := range i.streams {
		st.doubt()
	}
}

// knowsWay tells whether reading may well begin without a question to the master: the answer to
// an open has the locations of many chunks, which reads ahead would ask for one by one.
func (c *Client) knowsWay(attr *Attr) bool {
	if attr.Size <= uint64(c.chunkSize) {
		return true
	}
	_, known := c.locations.get(attr.Inode, 1)
	return known
}

// MergeMappedAt is WriteMappedAt for bytes that depend on the file's contents. merge returns them;
// it runs under the exclusive lease, may read the file, and runs again if that lease is lost.
func (f *File) MergeMappedAt(ctx context.Context, off int64, merge func(LeaseGeneration) ([]byte, error)) error {
	if err := f.check("write", unix.O_RDONLY); err != nil {
		return err
	}
	for {
		var written bool
		err := f.ino.modify(ctx, f, true, func(ctx context.Context) (err error) {
			written, err = f.mergeOnce(ctx, off, merge)
			return err
		})
		if err != nil {
			return err
		} else if written {
			return f.SyncAs(ctx, f.flags)
		}
	}
}

func (f *File) mergeOnce(ctx context.Context, off int64, merge func(LeaseGeneration) ([]byte, error)) (written bool, err error) {
	i := f.ino
	release, held, err := i.c.cache.Pin(ctx, i.id, true)
	if err != nil {
		return false, err
	}
	defer release()
	lease := f.Generation()
	p, err := merge(lease)
	if err != nil || held && (lease == 0 || f.Generation() != lease) {
		return false, err
	}
	if _, err = i.gatherAll(ctx, f, p, nil, placement{off: off, mapped: true}); err == nil && !held {
		err = i.flush(ctx, false)
	}
	return true, err
}

func (c openFiles) Refresh(attr Attr)           { c.merged(attr, false) }
func (c openFiles) WriteBack(ino proto.InodeID) { c.writeBack(ino) }
func (c openFiles) Relocate(ino proto.InodeID)  { c.forgetPlaces(ino) }
func (c openFiles) Deleted(ino proto.InodeID)   { c.unsynced.dropFrom(ino, 0) }

func (c openFiles) InUse(ino proto.InodeID) bool { return c.lookupOpen(ino) != nil || c.isOpenDir(ino) }

// mergeCached is merged for attributes from the cache.
func (c *Client) mergeCached(attr Attr) Attr {
	if state := c.lookupOpen(attr.Inode); state != nil {
		state.mu.Lock()
		defer state.mu.Unlock()
		sameLease := state.lease == fstypes.LeaseOf(&attr) // between two leases others may have written
		if state.attrAt.IsZero() || state.attr.Change < attr.Change || !sameLease {
			state.absorb(attr, sameLease)
		}
		if state.attr.Change > attr.Change {
			attr = state.attr
		}
		attr = state.merge(attr)
	}
	return c.atimes.Overlay(attr)
}

// mergeAll is merged for the attributes in a reply to ReadDir.
func (c *Client) mergeAll(attrs iter.Seq[*Attr]) {
	for _, attr := range c.openAmong(attrs) {
		*attr = c.merged(*attr, false)
	}
	c.atimes.OverlayAll(attrs)
}

// learnedOwn caches and merges the attributes in the reply to a mutation.
func (c *Client) learnedOwn(m *metacache.Mutation, a *pb.Attr) Attr {
	attr := wire.Attr(a)
	m.PutAttr(&attr)
	c.locations.ownChange(attr.Inode, attr.Change)
	return c.merged(attr, true)
}

// createHere is CreateInode without the master. It returns nil if that is not possible.
func (c *Client) createHere(ctx context.Context, cred Cred, key metacache.Key, mode, flags uint32) *File {
	made, first, ok := c.createLocally(ctx, cred, key, metacache.Node{Mode: posix.TypeRegular | mode&posix.PermMask, WithChunk: true})
	if !ok {
		return nil
	}
	i := c.acquire(made.Attr.Inode)
	c.locations.begin(i.id, made.Attr.Change)
	f := i.attach(cred, flags, made.Attr, false)
	i.mu.Lock()
	i.durable = true // there are no bytes
	i.behind, i.made = made.Mark, made.Mark
	i.mu.Unlock()
	c.queue.Created()
	if first.Chunk != 0 {
		c.locations.put(i.id, 0, localLocation(first))
	}
	return f
}

// openHere is OpenInode without the master. It returns nil if that is not possible.
func (c *Client) openHere(cred Cred, i *inode, flags uint32) *File {
	if flags&unix.O_ACCMODE != unix.O_RDONLY || flags&unix.O_TRUNC != 0 {
		return nil
	}
	mask := uint32(posix.Read)
	if flags&hostflags.Exec != 0 {
		mask = posix.Exec
	}
	attr, ok := c.openDelegated(i.id, func(attr *Attr) bool {
		return attr.IsRegular() && metacache.Permits(cred, attr, mask) && c.knowsWay(attr)
	})
	if !ok {
		return nil
	}
	same := c.sawFile(&attr, c.locations.asking())
	c.readFilesAhead(i.id)
	return i.attach(cred, flags, attr, same)
}

// openDelegated records an open for reading without the master, if a lease and may allow that.
func (c *Client) openDelegated(ino proto.InodeID, may func(*Attr) bool) (attr Attr, ok bool) {
	ok = c.sessions.OpenDelegated(ino, func() (leased bool) {
		attr, leased = c.cache.Openable(ino)
		return leased && may(&attr)
	})
	return attr, ok
}

// commitHere applies a commit locally, if its outcome is certain.
func (i *inode) commitHere(p *proposal) (attr Attr, at writeback.Mark, done bool) {
	state := commit.State{ChunkSize: i.c.chunkSize}
	for _, st := range p.streams {
		state.Chunks = append(state.Chunks, commit.Chunk{Index: st.index, Acked: true, Committed: true, Stale: !p.known})
	}
	req := commit.Decide(&state, commit.Flush).Request
	req.Size, req.Chunks, req.Mtime, req.Writer = p.size, p.chunks, p.mtime, p.writer
	req.Within, req.Growing, req.Final = p.within, p.growing, p.last
	return i.c.cache.Commit(i.id, &req)
}

// sawFile records the state in which a file is opened, and reports whether it is the last one seen.
func (c *Client) sawFile(attr *Attr, asked uint64) (same bool) {
	if first, ok := c.cache.TakeFirst(attr.Inode); ok {
		c.locations.found(attr.Inode, &first)
	}
	return c.locations.saw(attr.Inode, attr.Change, asked)
}

// found records the location of a file's first chunk, unless a later state of the file was seen.
func (l *locations) found(ino proto.InodeID, first *chunkmap.First) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := l.file(ino)
	if l.see(f, first.Change, uint64(first.Stamp)); f.change == first.Change && uint64(first.Stamp) > f.since {
		l.keep(f, 0, localLocation(first.Location))
	}
}

func localLocation(l chunkmap.Location) location {
	return location{chunk: l.Chunk, version: l.Version, committed: l.Committed, shared: l.Shared, fresh: l.Fresh, chain: l.Chain}
}
