package replica

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// A start must not report a corrupt replica as good again: the master would call lost data safe,
// and delete older replicas that could repair it. The file "damage" therefore names one bad block
// of each corrupt replica, and a start reads these blocks before it reports anything. An entry is
// only a hint, so an outdated one costs a read.
//
// It is a wordfile of at most maxDamage records in order of chunks: chunk id, block number.
const (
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
	return disk.EncodeWords(damageMagic, words...)
}

// PersistDamage stores the list after each addition, until ctx ends.
func (vol *Volume) PersistDamage(ctx context.Context) {
	for ctx.Err() == nil || len(vol.damage.changed) > 0 {
		select {
		case <-vol.damage.changed:
			if err := vol.saveDamage(); err != nil {
				vol.Log().Warn("cannot store the list of corrupt replicas", "error", err)
			}
		case <-ctx.Done():
		}
	}
}

// saveDamage leaves out the replicas that have been repaired, replaced or deleted.
func (vol *Volume) saveDamage() error {
	for _, id := range vol.damage.chunks() {
		r := vol.set.Find(id)
		if r == nil {
			vol.damage.remove(id)
			continue
		}
		r.wlock() // keeps damagedBlock out
		if r.state != present || r.volume != vol || !r.corrupt.Load() {
			vol.damage.remove(id)
		}
		r.wunlock()
	}
	if err := vol.Writable(); err != nil {
		return err
	}
	return disk.ReplaceFile(vol.FS(), filepath.Join(vol.Path(), datadir.DamageName), vol.damage.encode(), disk.PrivateFile)
}

// BadBlock is an entry of the damage list.
type BadBlock struct {
	Chunk proto.ChunkID
	Block uint64
}

// ListedDamage returns the blocks that an earlier process found corrupt.
func (vol *Volume) ListedDamage() (list []BadBlock) {
	data, err := disk.ReadFile(vol.FS(), filepath.Join(vol.Path(), datadir.DamageName), disk.WordFileSize(damageMagic, 2*maxDamage))
	var records [][]uint64
	if err == nil {
		records, err = disk.DecodeWords(damageMagic, 2, data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		vol.Log().Warn("ignoring the unreadable list of corrupt replicas", "error", err)
	}
	for _, record := range records {
		list = append(list, BadBlock{proto.ChunkID(record[0]), record[1]})
	}
	return list
}
