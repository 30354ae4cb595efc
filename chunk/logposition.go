package chunk

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/wordfile"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The file "position" in each data directory holds the newest log position that a master has
// announced. A master whose log lacks it was started from a stale directory. It is a wordfile of
// three words: the first 8 bytes of the cluster id, the epoch and the index.
//
// The file lies within one sector and is overwritten in place, so it needs no free space. If it
// is old or unreadable, this directory is a weaker witness but never a false one.
const (
	positionName  = "position"
	positionMagic = "DFSLPOS1"
	positionWidth = 3

	positionSyncDelay = time.Second
	sampleBuckets     = 1024
)

type logPosition struct{ epoch, index uint64 }

func clusterWord(cluster proto.ClusterID) uint64 { return binary.LittleEndian.Uint64(cluster[:]) }

func (p logPosition) encode(cluster proto.ClusterID) []byte {
	return wordfile.Encode(positionMagic, clusterWord(cluster), p.epoch, p.index)
}

// positionTracker holds the newest known position. The zero value is ready for use.
type positionTracker struct {
	mu      sync.Mutex // a leaf
	newest  logPosition
	changed chan struct{} // closed when newest advances; nil: nobody waits
}

func (t *positionTracker) advance(epoch, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if cmp.Or(cmp.Compare(epoch, t.newest.epoch), cmp.Compare(index, t.newest.index)) <= 0 {
		return
	}
	t.newest = logPosition{epoch, index}
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

func (t *positionTracker) watch() (logPosition, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.newest, t.changed
}

func (t *positionTracker) wire() *pb.LogPosition {
	p, _ := t.watch()
	return &pb.LogPosition{Epoch: p.epoch, Index: p.index}
}

// loadPosition adopts the newest position in any data directory.
func (s *Store) loadPosition() {
	m := s.membership.Load()
	if m == nil {
		return
	}
	for _, f := range s.folders {
		var records [][]uint64
		data, err := disk.ReadFile(f.fs, filepath.Join(f.path, positionName), wordfile.Size(positionMagic, positionWidth))
		if err == nil {
			records, err = wordfile.Decode(positionMagic, positionWidth, data)
		}
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			f.log.Warn("ignoring the unreadable log position", "error", err)
		}
		if len(records) == 1 && records[0][0] == clusterWord(m.cluster) {
			s.position.advance(records[0][1], records[0][2])
		}
	}
}

// persistPosition keeps one directory's file current until ctx ends. A position is written at
// once, which survives a killed process, and synced after a delay, which spares the disk.
func (s *Store) persistPosition(ctx context.Context, f *folder) {
	var written, synced logPosition
	var syncDue <-chan time.Time
	var durably, failing bool
	for {
		stopping := ctx.Err() != nil
		durably = durably || stopping
		p, changed := s.position.watch()
		if (p != written || durably && p != synced) && f.writable() == nil {
			err := f.overwrite(positionName, p.encode(s.membership.Load().cluster), durably, synced == logPosition{})
			if err != nil && !failing {
				f.log.Warn("cannot store the master's log position", "error", err)
			}
			if written, failing = p, err != nil; durably && !failing {
				synced = p
			}
		}
		if stopping {
			return
		}
		if syncDue == nil && p != synced {
			syncDue = time.After(positionSyncDelay)
		}
		select {
		case <-changed:
			durably = false
		case <-syncDue:
			syncDue, durably = nil, true
		case <-ctx.Done():
		}
	}
}

// overwrite writes a file in place. first means that it may be new, or damaged and too long.
func (f *folder) overwrite(name string, data []byte, durably, first bool) error {
	file, err := f.fs.OpenFile(filepath.Join(f.path, name), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	_, err = file.WriteAt(data, 0)
	if err == nil && durably && first {
		err = errors.Join(file.Truncate(int64(len(data))), f.fs.SyncDir(f.path))
	}
	if err == nil && durably {
		err = file.Sync()
	}
	return errors.Join(err, file.Close())
}

// newestChunks samples the ids that a stale master is least likely to have issued: the highest
// slot, and the highest generation in each bucket. Files without a valid footer prove nothing.
func (s *Store) newestChunks() []uint64 {
	s.mu.RLock()
	defer s.mu.RUnlock()
	const highestSlot = sampleBuckets // a key that no bucket has
	sample := map[uint32]uint64{}
	for id, r := range s.index.all() {
		if r.lost.Load() != nil {
			continue
		}
		bucket := proto.BucketOf(id, sampleBuckets)
		sample[bucket] = max(sample[bucket], uint64(id))
		if id.Slot() > proto.ChunkID(sample[highestSlot]).Slot() {
			sample[highestSlot] = uint64(id)
		}
	}
	return slices.Sorted(maps.Values(sample))
}
