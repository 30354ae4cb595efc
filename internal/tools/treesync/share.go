package treesync

import (
	"context"
	"maps"
	"os"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A chunk that several files share at the source is sent at most once. Its other places are reflinked
// from the target's base, or from the first step that has it. That order is the same in all attempts,
// and no step waits for a later one.

const (
	maxPlaces = 1 << 21 // shared chunks that a Transfer remembers; later ones are sent for each file
	listBatch = 1024    // changes of a first copy whose shared chunks are listed at once
)

// origin is a file of the target that others are reflinked from.
type origin struct {
	size     int64
	inode    proto.InodeID // or else
	name     entry
	started  bool          // its step needs nothing more from the goroutine that owns the maps
	complete chan struct{} // closed when that step has ended
}

type place struct {
	file *origin
	off  int64
}

// sharedRange is a part of a file that equals a part of an origin.
type sharedRange struct {
	off, n int64
	from   place
}

type indexedChunk struct{ id, index uint64 }

// sharing belongs to the goroutine that begins the steps. A nil one does nothing.
type sharing struct {
	t      *Transfer
	chunks map[proto.InodeID][]indexedChunk // of the snapshot's files whose steps have not begun
	places map[uint64]place
}

func newSharing(t *Transfer) *sharing {
	return &sharing{t: t, chunks: map[proto.InodeID][]indexedChunk{}, places: map[uint64]place{}}
}

// list asks the source for the shared chunks that some changes would send.
func (h *sharing) list(ctx context.Context, changes []*client.SnapshotChange) error {
	var files []*client.SnapshotChange
	listed := map[proto.InodeID]bool{}
	for _, c := range changes {
		if c.New.IsRegular() && c.New.Size > 0 && (c.Data || c.Old == nil) && !listed[c.New.Inode] {
			files, listed[c.New.Inode] = append(files, c), true
		}
	}
	return h.t.Source.End().ListReflinks(ctx, files, func(r *pb.Reflink) {
		file := proto.InodeID(r.Inode)
		h.chunks[file] = append(h.chunks[file], indexedChunk{r.Chunk, r.Index})
	})
}

// listed yields the changes of a first copy, each after its shared chunks are known.
func (h *sharing) listed(ctx context.Context, changes Changes) Changes {
	return func(yield func(client.SnapshotChange, error) bool) {
		var batch []*client.SnapshotChange
		flush := func() bool {
			if err := h.list(ctx, batch); err != nil {
				yield(client.SnapshotChange{}, err)
				return false
			}
			stopped := slices.ContainsFunc(batch, func(c *client.SnapshotChange) bool { return !yield(*c, nil) })
			batch = nil
			return !stopped
		}
		for change, err := range changes {
			if err != nil {
				yield(change, err)
				return
			}
			if batch = append(batch, &change); len(batch) == listBatch && !flush() {
				return
			}
		}
		flush()
	}
}

// findInBase finds the listed chunks that the target has already.
func (h *sharing) findInBase(ctx context.Context) error {
	wanted := map[uint64]bool{}
	for _, chunks := range h.chunks {
		for _, c := range chunks {
			wanted[c.id] = true
		}
	}
	t, found := h.t, map[string][]indexedChunk{}
	err := t.Source.End().FindReflinks(ctx, proto.SnapshotID(t.SourceBase.Id), slices.Collect(maps.Keys(wanted)), func(r *pb.Reflink) {
		found[string(r.Path)] = append(found[string(r.Path)], indexedChunk{r.Chunk, r.Index})
	})
	if err != nil {
		return err
	}
	complete := make(chan struct{})
	close(complete)
	return t.Target.End().Locate(ctx, proto.SnapshotID(t.TargetBase.Id), slices.Collect(maps.Keys(found)), func(name string, attr client.Attr, _ proto.InodeID) {
		file := &origin{size: int64(attr.Size), inode: attr.Inode, started: true, complete: complete}
		for _, c := range found[name] {
			h.places[c.id] = place{file, int64(c.index) * t.Source.Client.ChunkSize()}
		}
	})
}

// assign tells a step, which has just begun, what it can reflink and whether it is an origin.
func (h *sharing) assign(st *step, file *client.Attr) {
	if h == nil {
		return
	}
	size, chunkSize := int64(file.Size), h.t.Source.Client.ChunkSize()
	for _, c := range h.chunks[file.Inode] {
		off := int64(c.index) * chunkSize
		from, known := h.places[c.id]
		if !known && len(h.places) < maxPlaces {
			if st.origin == nil {
				st.origin = &origin{size: size, complete: make(chan struct{})}
			}
			h.places[c.id] = place{st.origin, off}
		}
		if !known {
			continue
		}
		// Either file may end within the chunk, and the rest of it is no part of that file.
		r := sharedRange{off, min(chunkSize, size-off, from.file.size-from.off), from}
		if k := len(st.shared) - 1; k >= 0 && r.n > 0 && st.shared[k].continues(r) {
			st.shared[k].n += r.n
		} else if r.n > 0 {
			st.shared = append(st.shared, r)
		}
	}
	delete(h.chunks, file.Inode)
}

func (r sharedRange) continues(next sharedRange) bool {
	return next.off == r.off+r.n && next.from == place{r.from.file, r.from.off + r.n}
}

// startsAt says which file a step will complete: an inode, or else a new name.
func (st *step) startsAt(inode proto.InodeID, name entry) {
	if o := st.origin; o != nil {
		o.inode, o.name, o.started = inode, name, true
	}
}

// mayStart reports whether a worker that waits for the step's origins is sure to be woken.
func (st *step) mayStart() bool {
	return !slices.ContainsFunc(st.shared, func(r sharedRange) bool { return r.from.file != st.origin && !r.from.file.started })
}

func (st *step) awaitOrigins(ctx context.Context) error {
	for _, r := range st.shared {
		if r.from.file == st.origin { // an earlier part of the same file
			continue
		}
		select {
		case <-r.from.file.complete:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
	return nil
}

// reflink shares as much of a range as the target's chunks allow, and sends what precedes that. It
// returns the offset that the file has then reached, which was at off.
func (s *sending) reflink(ctx context.Context, off int64, r sharedRange) (int64, error) {
	c, start, end := s.Target.Client, max(off, r.off), r.off+r.n
	size, shift := c.ChunkSize(), r.from.off-r.off
	skip := (size - start%size) % size
	if shift%size != 0 || skip >= end-start {
		return off, nil
	}
	if err := s.send(ctx, off, start+skip); err != nil {
		return off, err
	}
	from, err := r.from.file.open(ctx, c)
	if err != nil {
		return off, err
	}
	defer from.Close() // nothing was written through it
	for off = start + skip; off < end; {
		n, err := s.Target.End().Reflink(ctx, from, s.to, off+shift, off, end-off)
		if err != nil || n == 0 {
			return off, err
		}
		off += n
		if err := s.advance(ctx, off); err != nil {
			return off, err
		}
	}
	return off, nil
}

func (o *origin) open(ctx context.Context, c *client.Client) (*client.File, error) {
	ino := o.inode
	if ino == 0 {
		found, err := c.Lookup(ctx, root, o.name.dir, o.name.name)
		if err != nil {
			return nil, err
		}
		ino = found.Inode
	}
	return c.OpenInode(ctx, root, ino, uint32(os.O_RDONLY))
}
