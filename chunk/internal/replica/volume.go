package replica

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/chunk/internal/index"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Volume is a data directory together with the state of the replicas in it.
type Volume struct {
	*datadir.Dir
	set       *Set
	index     *index.File
	backlog   backlog
	damage    *damageList
	replicas  atomic.Int64   // that have their final name
	writeOuts chan *Replica  // replicas with a long sequential dirty range; see writeout.go
	flushes   atomic.Uint64  // of its replicas; see countFlush
	closers   errgroup.Group // see closeReplaced

	displaced map[proto.ChunkID]*Replica // see displace.go

	noReflinks  atomic.Bool // its filesystem has none
	flushedOnce func() bool // the result of the first flush
}

// LockVolume locks a data directory, which with formatted must have a superblock. It gets no new
// replicas until Attach.
func (s *Set) LockVolume(fsys disk.FS, path string, formatted bool) (*Volume, error) {
	lock := datadir.Lock
	if formatted {
		lock = datadir.LockFormatted
	}
	dir, err := lock(fsys, path, s.log, s.cache.shrink)
	if err != nil {
		return nil, err
	}
	return s.NewVolume(dir), nil
}

// NewVolume returns a volume without replicas.
func (s *Set) NewVolume(dir *datadir.Dir) *Volume {
	vol := &Volume{
		Dir: dir, set: s, index: index.New(dir), damage: newDamageList(),
		writeOuts: make(chan *Replica, maxWriteOuts), displaced: map[proto.ChunkID]*Replica{},
	}
	vol.flushedOnce = sync.OnceValue(vol.flush)
	vol.closers.SetLimit(maxClosers)
	return vol
}

// Volumes returns the present volumes. The caller must not change the slice.
func (s *Set) Volumes() []*Volume {
	if list := s.volumes.Load(); list != nil {
		return *list
	}
	return nil
}

// Attach adds a volume to the set, at a position in Volumes. It replaces one of the same path there.
// Calls of Attach and Detach must not overlap.
func (s *Set) Attach(vol *Volume, at int) {
	others := slices.DeleteFunc(slices.Clone(s.Volumes()), func(other *Volume) bool { return other.Path() == vol.Path() })
	s.volumes.Store(new(slices.Insert(others, at, vol)))
}

// Detach removes a volume that is drained or retired.
func (s *Set) Detach(vol *Volume) {
	s.volumes.Store(new(slices.DeleteFunc(slices.Clone(s.Volumes()), func(other *Volume) bool { return other == vol })))
}

// Count returns the number of replicas in the volume. Once that is 0 for a decommissioned one, no
// replica appears in it.
func (vol *Volume) Count() int64 { return vol.replicas.Load() }

// Status describes the disk to the master. It waits for no I/O.
func (vol *Volume) Status() *pb.DiskStatus {
	st := vol.Dir.Status()
	st.Replicas = uint64(max(0, vol.Count())) // after Decommissioned; see publish
	if st.Fault == "" && vol.set.exceedsMemory(1) {
		st.Fault, st.FreeBytes = proto.DiskFull, 0
	}
	return st
}

// Available is that of the directory, or 0 if the server's memory is full. A replica is in the table
// before it gets a volume.
func (vol *Volume) Available() uint64 {
	if vol.set.exceedsMemory(0) {
		return 0
	}
	return vol.Dir.Available()
}

// exceedsMemory reports whether so many more replicas would not fit. All disks then count as full.
func (s *Set) exceedsMemory(more int) bool {
	if s.maxReplicas == 0 || s.Count()+more <= s.maxReplicas {
		return false
	}
	s.warnFull.Do(func() {
		s.log.Warn("no memory for more replicas, so all disks count as full; give the chunkserver more", "limit", s.maxReplicas)
	})
	return true
}

// LoadIndex reads the index for Scan. It must precede the start's change of the superblock.
func (vol *Volume) LoadIndex() error { return vol.index.Load() }

// Release closes the index and unlocks the directory. It syncs nothing.
func (vol *Volume) Release() error {
	vol.index.Close()
	return vol.Unlock()
}

// Shutdown ends all dirty intervals, closes all files, updates the index and records the stop.
// Nothing else may be using the volume, or follow.
func (vol *Volume) Shutdown() error {
	err := vol.SyncAllDirty()
	_ = vol.closers.Wait() // those files hold nothing that is needed
	synced := !slices.ContainsFunc(vol.dirtyReplicas(), (*Replica).unsynced)
	closeFiles(vol.all())
	if vol.Writable() == nil {
		vol.updateIndex(0)
	}
	if vol.Writable() != nil {
		return err
	}
	return errors.Join(err, vol.RecordStop(synced))
}

// Holds reports whether a replica is in the volume. It waits for no I/O.
func (vol *Volume) Holds(r *Replica) bool { return r.peek().volume == vol }

// all lists the volume's replicas, in no order. It waits for no I/O.
func (vol *Volume) all() (list []*Replica) {
	var shard []*Replica
	for number := range uint32(mapShards) {
		shard = vol.set.appendBucket(shard[:0], number, mapShards)
		for _, r := range shard {
			if vol.Holds(r) {
				list = append(list, r)
			}
		}
	}
	return append(list, vol.listDisplaced()...)
}

// Item names a replica and the bytes that verifying it reads.
type Item struct {
	Id    proto.ChunkID
	Bytes int64
}

// List returns the volume's replicas with ids above after, in order of ids.
func (vol *Volume) List(after proto.ChunkID) (list []Item) {
	list = make([]Item, 0, max(0, vol.replicas.Load())) // it stays in memory for days
	for _, r := range vol.set.filter(func(id proto.ChunkID) bool { return id > after }) {
		if last := r.peek(); last.volume == vol && last.state == present {
			list = append(list, Item{r.id, chunkfile.FooterPageSize + last.length + chunkfile.BlocksOf(last.length)*chunkfile.EntrySize})
		}
	}
	slices.SortFunc(list, func(a, b Item) int {
		if a.Id < b.Id {
			return -1
		}
		return 1
	})
	return list
}

// ReportAll queues all replicas of the volume for the next heartbeat, and returns their number.
// It waits for no disk.
func (vol *Volume) ReportAll() (count int) {
	for _, r := range vol.all() {
		vol.set.changes.Note(r.id, false)
		count++
	}
	vol.set.changes.Wake()
	return count
}

// LoseAll gives up all replicas of a volume whose disk is gone, and wakes the heartbeat.
func (vol *Volume) LoseAll(cause error) {
	count := 0
	for _, r := range vol.all() {
		if last := r.peek(); last.volume == vol && !last.borrowed && r.lost.CompareAndSwap(nil, &lostCause{cause}) {
			vol.set.changes.Note(r.id, false)
			count++
		}
	}
	vol.set.changes.Wake()
	vol.set.log.Error("disk disappeared; its replicas are lost", "dir", vol.Path(), "replicas", count, "error", cause)
}
