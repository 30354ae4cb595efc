package disk

import (
	"bytes"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
)

// Cut is one state in which a power cut can leave some disks.
type Cut struct {
	Disks    []*Mem // crash clones, in the order given to PowerCuts
	Finished bool   // the operation had returned, so what it promised must hold
	Name     string // the crash point, and which unsynced changes were kept
}

// maxSingles bounds the changes per crash point that are kept alone and lost alone.
const maxSingles = 12

// PowerCuts calls run and enumerates its crash points: one before each call that changes or syncs
// a disk, and one at the end. It replaces the disks' hooks, and removes them afterwards.
//
// The unsynced changes at a point are the pages, sizes and names that are not durable. The result
// has the states that keep none of them, all, each alone, and all but each. It has as many more as
// samples says, which keep a seeded subset by sector, and of each sector any content that it has
// had since its last sync.
func PowerCuts(samples int, run func(), disks ...*Mem) []Cut {
	e := &enumeration{disks: disks, samples: samples}
	for _, m := range disks {
		m.SetHook(func(op Op, name string) error {
			if !slices.Contains([]Op{OpRead, OpReadDir, OpStat, OpUsage, OpWriteOut}, op) {
				e.cut(fmt.Sprintf("before %s of %s", op, name), false)
			}
			return nil
		})
	}
	run()
	for _, m := range disks {
		m.SetHook(nil)
	}
	return e.cut("at the end", true)
}

type enumeration struct {
	disks   []*Mem
	samples int

	mu      sync.Mutex // precedes those of the disks
	points  int
	history map[sectorOf]*versions
	cuts    []Cut
}

type sectorOf struct {
	file   *node
	sector int64
}

// versions are the contents that an unsynced sector has had since it was last synced.
type versions struct {
	synced []byte
	later  [][]byte
}

// cut adds the states of one crash point, and returns all so far.
func (e *enumeration) cut(point string, finished bool) []Cut {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, m := range e.disks {
		m.mu.Lock()
		defer m.mu.Unlock()
	}
	e.points++
	e.recordSectors()
	add := func(kept string, c crash) {
		cut := Cut{Finished: finished, Name: fmt.Sprintf("point %d, %s, keeping %s", e.points, point, kept)}
		for _, m := range e.disks {
			cut.Disks = append(cut.Disks, c.of(m))
		}
		e.cuts = append(e.cuts, cut)
	}
	changes := 0
	add("nothing", crash{decide: func() bool { changes++; return false }})
	if changes == 0 {
		return e.cuts
	}
	add("everything", crash{decide: func() bool { return true }})
	singles := min(changes, maxSingles)
	for i := 0; i < singles && changes > 1; i++ {
		single := i * (changes - 1) / (singles - 1)
		for _, alone := range []bool{true, false} {
			next := 0
			name := fmt.Sprintf("only change %d of %d", single, changes)
			if !alone {
				name = fmt.Sprintf("all but change %d of %d", single, changes)
			}
			add(name, crash{decide: func() bool { next++; return (next-1 == single) == alone }})
		}
	}
	for seed := range uint64(e.samples) {
		random := rand.New(rand.NewPCG(seed, uint64(e.points)))
		add(fmt.Sprintf("sample %d", seed), crash{random: random, keep: 0.25 + 0.7*random.Float64(), history: e.history})
	}
	return e.cuts
}

// recordSectors adds the content of each unsynced sector to its history. It needs all locks.
func (e *enumeration) recordSectors() {
	before := e.history
	e.history = map[sectorOf]*versions{}
	for _, m := range e.disks {
		m.root.each(func(n *node) {
			for _, index := range slices.Sorted(maps.Keys(n.unsynced)) {
				n.unsynced[index].changed.each(index, func(sector int64) {
					key, synced, live := sectorOf{n, sector}, n.synced.sector(sector), n.live.sector(sector)
					v := before[key]
					if v == nil || !bytes.Equal(v.synced, synced) {
						v = &versions{synced: bytes.Clone(synced)}
					}
					if len(v.later) == 0 || !bytes.Equal(v.later[len(v.later)-1], live) {
						v.later = append(v.later, bytes.Clone(live))
					}
					e.history[key] = v
				})
			}
		})
	}
}
