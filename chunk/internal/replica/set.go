package replica

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/identity"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Options are the limits of a Set. All but Replicas must be positive.
type Options struct {
	OpenChunks int   // descriptors kept open
	TableBytes int64 // memory for the checksum tables of open replicas
	Together   int   // replicas of one volume that are worth a sync of its whole filesystem
	Replicas   int   // that fit into memory; 0: any number
}

// Set holds all replicas of a chunkserver, at most one per chunk. Its methods are safe for
// concurrent use, and operations on different replicas do not wait for each other.
type Set struct {
	batches batches

	log       *slog.Logger
	identity  *identity.Identity
	volumes   atomic.Pointer[[]*Volume] // see Volumes
	batchSize int

	maxReplicas int
	warnFull    rate.Sometimes

	cache     cache
	writers   writerTable
	dirty     dirtySet
	heldBack  heldBack
	changes   *ChangeQueue
	corrupted atomic.Uint64 // replicas found corrupt since the start
	moved     atomic.Uint64 // replicas moved between volumes since the start
	awaited   sync.Map      // the replicas for whose mu a heartbeat has left a goroutine waiting

	placements atomic.Uint64 // see nextVolume

	mu      sync.RWMutex // protects these and Volume.displaced
	byID    idMap
	claimed map[*Replica]bool // see claim
}

// NewSet returns a set without volumes.
func NewSet(self *identity.Identity, log *slog.Logger, o Options) *Set {
	s := &Set{
		log: log, identity: self, batchSize: o.Together,
		maxReplicas: o.Replicas, warnFull: rate.Sometimes{Interval: time.Hour},
		cache:   cache{maxOpen: o.OpenChunks, maxBytes: o.TableBytes},
		dirty:   dirtySet{set: map[*Replica]struct{}{}},
		changes: newChangeQueue(), claimed: map[*Replica]bool{},
	}
	for i := range s.writers {
		s.writers[i].entries = map[*Replica]writerEntry{}
	}
	return s
}

// Changes returns the queue of changes for the master.
func (s *Set) Changes() *ChangeQueue { return s.changes }

// Find returns the replica of a chunk, or nil.
func (s *Set) Find(id proto.ChunkID) *Replica {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byID.get(id)
}

// FindConfirmed is Find for a command that acts on a replica's version without opening its file. It
// first compares a replica that came from the index with its file.
func (s *Set) FindConfirmed(id proto.ChunkID) *Replica {
	r := s.Find(id)
	if r != nil {
		r.wlock()
		defer r.wunlock()
		_, _ = r.confirm() // a full or failing disk must still be able to delete and replace
	}
	return r
}

// Count returns the number of replicas.
func (s *Set) Count() int {
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.byID.count
}

// filter lists the replicas whose ids satisfy want, in no order.
func (s *Set) filter(want func(proto.ChunkID) bool) (list []*Replica) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for id, r := range s.byID.all() {
		if want(id) {
			list = append(list, r)
		}
	}
	return list
}

// All lists the replicas, in no order.
func (s *Set) All() []*Replica { return s.filter(func(proto.ChunkID) bool { return true }) }

// newReplica returns a replica without a file.
func (s *Set) newReplica(id proto.ChunkID, v proto.Version) *Replica {
	return &Replica{set: s, id: id, version: v, activity: new(activity)}
}

// lockForWrite finds the replica and locks it for writing. With create, it adds a missing one in
// state absent, which the caller must give a file or drop before it unlocks.
func (s *Set) lockForWrite(op string, id proto.ChunkID, v proto.Version, create bool) (*Replica, error) {
	if create && v == 0 {
		return nil, proto.E(proto.Invalid, op, fmt.Sprintf("chunk %v", id), "invalid version 0")
	}
	for {
		r := s.Find(id)
		if r == nil && !create {
			return nil, proto.E(proto.NoReplica, op, fmt.Sprintf("chunk %v", id), "")
		}
		if r == nil {
			r = s.newReplica(id, v)
			r.wlock()
			if s.insert(r) {
				return r, nil
			}
			r.wunlock()
			continue
		}
		if err := s.CheckStuck(r); err != nil {
			return nil, err
		}
		r.wlock()
		if r.state != gone {
			return r, nil
		}
		r.wunlock() // it was dropped from the map between Find and Lock
	}
}

// CheckStuck refuses a request that would only queue behind others on a hung disk, where it holds
// memory that the data plane needs for the other disks.
func (s *Set) CheckStuck(r *Replica) error {
	vol := r.peek().volume
	if vol == nil || vol.Is(datadir.Healthy) {
		return nil
	}
	if !vol.IsClogged() && r.mu.TryRLock() {
		r.mu.RUnlock()
		return nil
	}
	return vol.CheckHang()
}

// insert adds r to the map unless the chunk has a replica already.
func (s *Set) insert(r *Replica) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.byID.get(r.id) != nil {
		return false
	}
	s.byID.put(r)
	return true
}

// drop removes r from the map for good. Needs r.mu for writing.
func (s *Set) drop(r *Replica) {
	r.retire()
	s.dirty.remove(r)
	if r.pins.Load() == 0 { // otherwise the last unpin closes it
		r.close()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.byID.remove(r)
	undisplace(r)
}

// retire ends the replica's life in its volume. Needs mu for writing.
func (r *Replica) retire() {
	if r.state == present {
		r.unindex()
		r.volume.replicas.Add(-1)
	}
	r.state = gone
}

// replace gives r's place in the map to successor. Needs mu of both for writing.
func (s *Set) replace(r, successor *Replica) {
	s.writers.inheritSummary(successor, r)
	s.mu.Lock()
	s.byID.put(successor)
	undisplace(successor)
	s.mu.Unlock()
	s.drop(r)
}

// Delete removes a replica of at most version v. An absent one counts as removed.
func (s *Set) Delete(id proto.ChunkID, v proto.Version) error {
	unlink := func() {}
	defer func() { unlink() }() // once the replica's file is closed
	return s.remove(id, v, func(r *Replica) error {
		vol, temporary := r.volume, r.volume.TempPath(r.id, r.UUID())
		err := vol.FS().Rename(r.path(), temporary)
		if err == nil {
			unlink = func() { vol.UnlinkLater(temporary) }
		} else if disk.IsFull(err) {
			err = vol.Remove(r.path())
		}
		return err
	})
}

// remove forgets a replica of at most version v, after move has taken its file away.
func (s *Set) remove(id proto.ChunkID, v proto.Version, move func(*Replica) error) error {
	r := s.FindConfirmed(id)
	if r == nil {
		return nil
	}
	r = r.lock()
	defer r.wunlock()
	if r.state != present {
		return nil
	}
	if r.version > v {
		return r.fail(proto.WrongVersion, "delete", fmt.Sprintf("the command applies only up to version %d", v), nil)
	}
	if err := move(r); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return r.volume.Failed("delete", r.subject(), err)
	}
	s.drop(r)
	s.changes.Note(id, false)
	return nil
}

// AcquireSlot waits for a command slot in the volume of a replica, if there is one.
func (s *Set) AcquireSlot(ctx context.Context, id proto.ChunkID) (release func(), err error) {
	vol := s.VolumeOf(id)
	if vol == nil {
		return func() {}, nil
	}
	return vol.AcquireCommandSlot(ctx)
}

// Pace is datadir.Dir.Pace on the disk of a replica, if there is one.
func (s *Set) Pace(ctx context.Context, chunk uuid.UUID, bytes, requests int) (end func()) {
	id, err := s.identity.ChunkID("pace", chunk)
	if vol := s.VolumeOf(id); err == nil && vol != nil {
		return vol.Pace(ctx, bytes, requests)
	}
	return func() {}
}

// VolumeOf returns the volume of a replica, or nil if it has none. It waits for no I/O.
func (s *Set) VolumeOf(id proto.ChunkID) *Volume {
	r := s.Find(id)
	if r == nil {
		return nil
	}
	return r.peek().volume
}

// Stats are a set's counters for the metrics.
type Stats struct {
	Corrupt    uint64 // replicas found corrupt since the start
	Moved      uint64 // replicas moved between volumes since the start
	Opened     uint64 // files opened or created since the start
	TableBytes int64  // memory that holds checksum tables
}

// Stats returns the current counters.
func (s *Set) Stats() Stats {
	return Stats{Corrupt: s.corrupted.Load(), Moved: s.moved.Load(), Opened: s.cache.opened.Load(), TableBytes: s.cache.bytes.Load()}
}

// CloseFiles closes the files of all replicas without syncing them. No replica may be pinned.
func (s *Set) CloseFiles() { closeFiles(s.All()) }

func closeFiles(replicas []*Replica) {
	for _, r := range replicas {
		r.wlock()
		r.close()
		r.wunlock()
	}
}
