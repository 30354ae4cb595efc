package coherence

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
)

// mappingScenario says what happens beside the stores to a mapping.
type mappingScenario struct {
	pages, copies int  // of the file, and how many of them can have copies
	writes        bool // buffered, to the same pages
	wholePages    bool // likewise, but they replace a page
	truncations   bool // by this mount, of pages that nobody uses
	syncs         bool
	overflow      bool     // further pages get copies too, as after a time without stores
	expiries      bool     // the lease ends without a recall, and nobody else changes the file
	elsewhere     bool     // another client writes to the same pages; otherwise only snapshots recall the lease
	rareSeeds     []uint64 // see scenario
}

const (
	mappingRecalls = 6
	sparePages     = 32 // for truncations

	// Each program has its own byte in every page.
	storers                  = 3
	writerSlot, remoteSlot   = storers, storers + 1
	mappingSlots, firstValue = storers + 2, 1
)

// No store is lost and no write-back fails, however much of the file is dirty. A load sees the writes that
// other clients have completed. G3
func TestKernelModelOfMappings(t *testing.T) {
	testsize.Exhaustive(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	seeds := testsize.Seeds(t, 3, int(*modelSeeds))
	const large = maxRounds + 32 // a recall must not spend a round on each page
	for name, s := range map[string]mappingScenario{
		"snapshots":         {pages: large, copies: 2, writes: true},
		"truncations":       {pages: large, copies: 2, writes: true, truncations: true, elsewhere: true},
		"few pages":         {pages: 3, copies: 1, writes: true, syncs: true, elsewhere: true},
		"whole pages":       {pages: 3, copies: 1, writes: true, wholePages: true, syncs: true, rareSeeds: []uint64{259}},
		"overflow":          {pages: 6, copies: 1, writes: true, syncs: true, elsewhere: true, overflow: true},
		"expiries":          {pages: 4, copies: 1, writes: true, syncs: true, expiries: true},
		"shared":            {pages: 2, copies: large, syncs: true, elsewhere: true},
		"shared and writes": {pages: 2, copies: large, writes: true, syncs: true, elsewhere: true},
	} {
		t.Run(name, func(t *testing.T) {
			seeds := seeds
			if s.pages == large {
				seeds = (seeds + 9) / 10 // each takes ten times as long
			}
			for _, seed := range seedsWith(seeds, s.rareSeeds) {
				t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { runMappingModel(t, s, seed) }) })
			}
		})
	}
}

// mappingModel's methods need mu.
type mappingModel struct {
	*model
	with mappingScenario
	want [][mappingSlots]byte // by page; the last value whose store or write has returned
	// replacing is odd for a page while a write replaces it. Stores beside that may or may not last.
	replacing []int
}

func runMappingModel(t *testing.T, s mappingScenario, seed uint64) {
	size := s.pages
	if s.truncations {
		size += sparePages
	}
	m := &mappingModel{
		model: newModelOf(t, scenario{}, seed, bytes.Repeat([]byte{firstValue}, size*kernelPage)), with: s,
		want: make([][mappingSlots]byte, s.pages), replacing: make([]int, s.pages),
	}
	m.file.inPlace, m.tracker.bases.Limit = true, s.copies*kernelPage
	m.tracker.bases.MayOverflow = func(int64) bool { return s.overflow }
	for i := range m.want {
		copy(m.want[i][:], m.file.data())
	}
	stop := m.watch()
	m.locked(func() {
		for slot := range storers {
			m.start(unix.O_RDWR, func(t *thread, h *Handle, random *rand.Rand) { m.storeToPages(t, h, random, slot) })
		}
		m.start(unix.O_RDWR, m.loadRemoteByte)
		if s.writes {
			m.start(unix.O_RDWR, m.writeToPages)
		}
		m.start(unix.O_RDWR, m.recallLeases)
		m.until(func() bool { return m.programs == 0 })
		m.unmap()
		for i, want := range m.want {
			for slot, got := range m.file.data()[i*kernelPage:][:mappingSlots] {
				if got != want[slot] && want[slot] != 0 {
					m.fail("byte %d of page %d is %d, want %d", slot, i, got, want[slot])
					return
				}
			}
		}
	})
	stop()
	time.Sleep(time.Minute) // for background invalidations
}

func slotOffset(page, slot int) uint64 { return uint64(page*kernelPage + slot) }

// nextValue differs from the slot's last values. 0 stands for a value that is not known.
func (m *mappingModel) nextValue(page, slot int) byte { return max(m.want[page][slot]+1, firstValue+1) }

func (m *mappingModel) storeToPages(t *thread, h *Handle, random *rand.Rand, slot int) {
	for page := range m.with.pages {
		value, replacing := m.nextValue(page, slot), m.replacing[page]
		if err := m.store(t, h, slotOffset(page, slot), value); err != nil {
			m.fail("page fault: %v", err)
		}
		if m.want[page][slot] = value; replacing%2 == 1 || m.replacing[page] != replacing {
			m.want[page][slot] = 0
		}
		if m.with.syncs && random.IntN(3) == 0 {
			value, replacing = m.want[page][slot], m.replacing[page]
			m.sync(t, h, slotOffset(page, 0), slotOffset(page, mappingSlots))
			if got := m.file.data()[slotOffset(page, slot)]; got != value && value != 0 && m.replacing[page] == replacing {
				m.fail("byte %d of page %d is %d after msync, want %d", slot, page, got, value)
			}
		}
	}
}

func (m *mappingModel) loadRemoteByte(t *thread, h *Handle, random *rand.Rand) {
	for range 20 {
		page := random.IntN(m.with.pages)
		oldest := m.want[page][remoteSlot]
		if got, err := m.load(t, h, slotOffset(page, remoteSlot)); err != nil || got < oldest {
			m.fail("a load from page %d gives %d (%v) after another client has written %d", page, got, err, oldest)
		}
		m.preempt(t)
	}
}

func (m *mappingModel) writeToPages(t *thread, h *Handle, random *rand.Rand) {
	for range min(m.with.pages, 16) {
		page := random.IntN(m.with.pages)
		off, data := slotOffset(page, writerSlot), []byte{m.nextValue(page, writerSlot)}
		whole := m.with.wholePages && random.IntN(2) == 0
		if whole {
			off, data = slotOffset(page, 0), bytes.Repeat(data, kernelPage)
			data[remoteSlot], m.want[page] = firstValue, [mappingSlots]byte{remoteSlot: firstValue}
			m.replacing[page]++
		}
		if _, err := m.write(t, h, off, data); err != nil {
			m.fail("write: %v", err)
		}
		if m.want[page][writerSlot] = data[0]; whole {
			m.replacing[page]++
		}
	}
	if m.with.truncations && m.size > slotOffset(m.with.pages, 0) && random.IntN(2) == 0 {
		m.file.check(m.truncate(t, m.size-uint64(kernelPage)))
	}
}

func (m *mappingModel) recallLeases(t *thread, _ *Handle, random *rand.Rand) {
	for range mappingRecalls {
		t.activity = asleep
		m.unlocked(func() { time.Sleep(time.Duration(random.Int64N(int64(20 * time.Millisecond)))) })
		if f := m.file; m.with.expiries {
			f.until(func() bool { return f.pins == 0 })
			f.lease, f.exclusive, f.elsewhere = 0, false, true
			f.unlocked(func() { f.tracker.Discard(f.t.Context(), modelNode) })
			f.elsewhere = false
			continue
		}
		m.file.changeElsewhere(false, func() {
			m.tracker.nodes.with(modelNode, func(n *nodeState) { n.pages.readShared, n.pages.ownedAt = true, n.pages.writeBacks })
			for page := 0; page < m.with.pages && m.with.elsewhere; page++ {
				m.want[page][remoteSlot]++
				m.file.put(slotOffset(page, remoteSlot), m.want[page][remoteSlot:])
			}
		})
	}
	m.done = true
}
