package chunk

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/proto"
)

// Store keeps replicas in data folders. It implements pipeline.Store. Every method
// may be called from any goroutine; different replicas do not wait for each other.
type Store struct {
	log     *slog.Logger
	folders []*folder
	load    load
	written atomic.Bool // since the incarnation last advanced

	instance    uuid.UUID
	incarnation uint64
	starts      []uint64                   // see starts.go; constant once the store is open
	reused      bool                       // the process began under the incarnation of the previous one
	membership  atomic.Pointer[membership] // nil: joined no cluster yet
	joining     sync.Mutex                 // serializes join and obey
	position    positionTracker

	wantsCompact atomic.Bool // the cluster's feature level allows format 2: see level.go

	cache    cache
	closers  errgroup.Group // see closeReplaced
	dirty    dirtySet
	together int // StoreOptions.Together
	changes  changes
	counters counters
	awaited  sync.Map // the replicas whose mu a heartbeat has a goroutine wait for

	mu    sync.RWMutex // protects index
	index replicaIndex
}

// load counts requests: those under way, and all that have begun.
type load struct{ now, begun atomic.Int64 }

func (l *load) begin() { l.now.Add(1); l.begun.Add(1) }
func (l *load) end()   { l.now.Add(-1) }

// membership is the place of the chunkserver in its cluster.
type membership struct {
	cluster proto.ClusterID
	node    proto.NodeID
	layout  layout
	epoch   proto.Epoch
}

func (s *Store) layout() layout { return s.membership.Load().layout }

// node is 0 until the chunkserver has joined a cluster.
func (s *Store) node() proto.NodeID {
	if m := s.membership.Load(); m != nil {
		return m.node
	}
	return 0
}

// identify gives the id of a chunk of this cluster.
func (s *Store) identify(op string, chunk uuid.UUID) (proto.ChunkID, error) {
	m := s.membership.Load()
	if m == nil {
		return 0, proto.E(proto.Unavailable, op, chunk.String(), "this chunkserver has not joined a cluster yet")
	}
	id, ok := m.cluster.ChunkOf(chunk)
	if !ok {
		return 0, proto.E(proto.WrongCluster, op, chunk.String(), "this chunkserver belongs to cluster "+m.cluster.String())
	}
	return id, nil
}

func (s *Store) find(id proto.ChunkID) *replica {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.index.get(id)
}

// newReplica is one without a file.
func (s *Store) newReplica(id proto.ChunkID, v proto.Version) *replica {
	return &replica{store: s, id: id, version: v, activity: new(activity)}
}

// lockForWrite finds the replica and locks it for writing; with create it makes
// one without a file, in state absent, which the caller turns into a whole one or
// drops before it unlocks.
func (s *Store) lockForWrite(op string, id proto.ChunkID, v proto.Version, create bool) (*replica, error) {
	if create && v == 0 {
		return nil, proto.E(proto.Invalid, op, fmt.Sprintf("chunk %v", id), "invalid version 0")
	}
	for {
		r := s.find(id)
		if r == nil && !create {
			return nil, proto.E(proto.NoReplica, op, fmt.Sprintf("chunk %v", id), "")
		}
		if r == nil {
			r = s.newReplica(id, v)
			r.mu.Lock()
			if s.insert(r) {
				return r, nil
			}
			continue
		}
		r.mu.Lock()
		if r.state != gone {
			return r, nil
		}
		r.mu.Unlock() // it was dropped between find and lock, and is out of the index
	}
}

// insert puts r into the index unless there is one already.
func (s *Store) insert(r *replica) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.index.get(r.id) != nil {
		return false
	}
	s.index.put(r)
	return true
}

// drop takes r out of the index for good. Needs r.mu for writing.
func (s *Store) drop(r *replica) {
	r.retire()
	s.dirty.remove(r)
	if r.pins.Load() == 0 { // else who holds the pin closes it
		r.close()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.index.remove(r)
}

// retire ends the replica's life in its directory. Needs mu for writing.
func (r *replica) retire() {
	if r.state == whole {
		r.unindex()
		r.folder.replicas.Add(-1)
	}
	r.state = gone
}

// replace gives r's place in the index to successor. Needs mu of both for writing.
func (s *Store) replace(r, successor *replica) {
	s.mu.Lock()
	s.index.put(successor)
	s.mu.Unlock()
	s.drop(r)
}

// choose picks the folder for a new replica: the one with the most room, and one that is busy with copies,
// maybe for its disk hangs, or a slow one only if there is no other.
func (s *Store) choose() (*folder, error) {
	for _, acceptable := range []func(f *folder) bool{
		func(f *folder) bool { return f.is(healthy) && f.hasCopySlot() },
		func(f *folder) bool { return f.is(healthy) },
		func(f *folder) bool { return f.is(slow) },
	} {
		var best *folder
		var most uint64
		for _, f := range s.folders {
			if room := f.room(); acceptable(f) && room > most {
				best, most = f, room
			}
		}
		if best != nil {
			return best, nil
		}
	}
	if slices.ContainsFunc(s.folders, (*folder).isHanging) {
		return nil, proto.E(proto.Unavailable, "place", "a new replica", "a disk is not responding, and every other data directory is full or out of service")
	}
	return nil, proto.E(proto.NoSpace, "place", "a new replica", "every data directory is full or out of service")
}

// create gives an absent replica its file: made as a draft, filled by write up to length, and
// named when it is whole. A folder that has no room is followed by the next.
// When it fails, r is dropped. Needs r.mu for writing.
func (s *Store) create(r *replica, length int64, write func() error) (err error) {
	for range s.folders {
		if r.folder, err = s.choose(); err != nil {
			break
		}
		if err = s.createIn(r, length, write); err == nil {
			s.dirty.add(r)
			s.changes.note(r.id, false)
			return nil
		}
		if kind := proto.KindOf(err); kind != proto.NoSpace && kind != proto.IO {
			break
		}
	}
	s.drop(r)
	return err
}

func (s *Store) createIn(r *replica, length int64, write func() error) error {
	if err := s.draft(r); err != nil {
		return err
	}
	err := r.shape(length)
	if err == nil {
		err = write()
	}
	if err == nil && r.length == 0 { // nothing made write set the footer
		err = r.writeFooter(r.flags)
	}
	if err == nil {
		err = r.adopt()
	}
	if err != nil {
		s.discard(r)
		return err
	}
	r.fresh = true
	r.neverSynced.Store(true)
	s.cache.add(r)
	return nil
}

// draft opens an empty file for r, which the caller has to shape. Needs r.mu for writing.
func (s *Store) draft(r *replica) error {
	r.draft = r.folder.draftPath(r.id, r.name())
	file, err := r.folder.openFile(r.draft, os.O_RDWR|os.O_CREATE|os.O_EXCL)
	if err != nil {
		return r.folder.failed("create", r.subject(), err)
	}
	r.file, r.table, r.length, r.flags, r.stale = file, nil, 0, flagWriting|r.ownFlags(), false
	r.lost.Store(nil) // of an attempt in another folder
	r.corrupt.clear()
	r.folder.place(int64(s.layout()))
	return nil
}

// adopt renames a draft to its name. Needs r.mu for writing.
func (r *replica) adopt() error {
	if err := r.folder.index.await(r.id); err != nil { // of an earlier file of this chunk
		return err
	}
	if err := r.folder.fs.Rename(r.draft, r.folder.chunkPath(r.id, r.name())); err != nil {
		return r.folder.failed("name", r.subject(), err)
	}
	r.draft, r.state = "", whole
	r.folder.replicas.Add(1)
	r.reindex()
	return nil
}

// discard removes a draft's file. Needs r.mu for writing.
func (s *Store) discard(r *replica) {
	r.close()
	if err := r.folder.remove(r.draft); err != nil {
		s.log.Warn("cannot remove an unfinished replica; will retry at the next start", "file", r.draft, "error", err)
	}
}

// hasCopySlot reports whether a copy could start in f now.
func (f *folder) hasCopySlot() bool {
	free := f.copies.TryAcquire(1)
	if free {
		f.copies.Release(1)
	}
	return free
}
