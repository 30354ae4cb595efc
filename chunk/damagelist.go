package chunk

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/wordfile"
	"github.com/distrifs/distrifs/proto"
)

// A start must not report a corrupt replica as good again: the master would call lost data safe,
// and delete older replicas that could repair it. The file "damage" therefore names one bad block of
// each corrupt replica, and a start reads these blocks before it reports anything. An entry is only
// a hint, so an outdated one costs a read.
//
// It is a wordfile of at most maxDamage records in order of chunks: chunk id, block number.
const (
	damageName  = "damage"
	damageMagic = "DFSDAMG1"
	maxDamage   = 4096
)

// damageList holds the bad blocks of one data directory. Its mutex is a leaf.
type damageList struct {
	changed chan struct{}

	mu     sync.Mutex
	blocks map[proto.ChunkID]int64
}

func newDamageList() *damageList {
	return &damageList{changed: make(chan struct{}, 1), blocks: map[proto.ChunkID]int64{}}
}

func (d *damageList) add(id proto.ChunkID, block int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.blocks) < maxDamage {
		d.blocks[id] = block
	}
	syncx.Notify(d.changed)
}

func (d *damageList) remove(id proto.ChunkID) {
	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.blocks, id)
}

func (d *damageList) chunks() []proto.ChunkID {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Keys(d.blocks))
}

func (d *damageList) encode() []byte {
	d.mu.Lock()
	defer d.mu.Unlock()
	var words []uint64
	for _, id := range slices.Sorted(maps.Keys(d.blocks)) {
		words = append(words, uint64(id), uint64(d.blocks[id]))
	}
	return wordfile.Encode(damageMagic, words...)
}

// persistDamage stores the list after each addition, until ctx ends.
func (s *Store) persistDamage(ctx context.Context, f *folder) {
	for ctx.Err() == nil || len(f.damage.changed) > 0 {
		select {
		case <-f.damage.changed:
			if err := s.saveDamage(f); err != nil {
				f.log.Warn("cannot store the list of corrupt replicas", "error", err)
			}
		case <-ctx.Done():
		}
	}
}

// saveDamage leaves out the replicas that have been repaired, replaced or deleted.
func (s *Store) saveDamage(f *folder) error {
	for _, id := range f.damage.chunks() {
		r := s.find(id)
		if r == nil {
			f.damage.remove(id)
			continue
		}
		r.mu.Lock() // keeps damagedBlock out
		if r.state != whole || r.folder != f || !r.corrupt.Load() {
			f.damage.remove(id)
		}
		r.mu.Unlock()
	}
	if err := f.writable(); err != nil {
		return err
	}
	return disk.ReplaceFile(f.fs, filepath.Join(f.path, damageName), f.damage.encode(), disk.PrivateFile)
}

// recheckDamage reads the listed blocks, which marks those replicas that are still corrupt.
func (s *Store) recheckDamage(f *folder) {
	data, err := disk.ReadFile(f.fs, filepath.Join(f.path, damageName), wordfile.Size(damageMagic, 2*maxDamage))
	var records [][]uint64
	if err == nil {
		records, err = wordfile.Decode(damageMagic, 2, data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		f.log.Warn("ignoring the unreadable list of corrupt replicas", "error", err)
	}
	for _, record := range records {
		r := s.find(proto.ChunkID(record[0]))
		if r == nil || f.is(failing) { // a failing disk is slow, and all its replicas are replaced
			continue
		}
		if state := r.describe(); state != nil {
			var block [blockSize]byte
			var sum [1]uint32
			_, _ = s.Read(r.name(), proto.Version(state.Version), record[1]*blockSize, block[:], sum[:]) // it notes a failure
		}
	}
}
