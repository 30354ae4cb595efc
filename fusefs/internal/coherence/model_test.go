package coherence

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
)

var (
	modelSeed  = flag.Uint64("model.seed", 1, "the first seed of the kernel model")
	modelSeeds = flag.Uint64("model.seeds", 60, "seeds of each scenario")
	modelTrace = flag.Int("model.trace", 40, "steps to show before a failure")
)

const (
	maxModelSize = 3 << 12
	modelSteps   = 30
	// The file begins with bytes that a mapping stores to, and as many that another client writes.
	slots      = 8
	headerSize = 2 * slots
)

func TestMain(m *testing.M) { invarianttest.Main(m) }

// scenario says what happens to the file while readers follow its end.
type scenario struct {
	truncations  bool // by another client
	localWrites  bool
	mostlyLocal  bool // leases last for many writes, and the writer reads too
	mapping      bool
	follows      bool // a mapping reads the header and then the last byte
	watches      bool // a mapping reads what another client writes to the header
	lostLeases   bool
	resumes      bool // see modelFile
	shared       bool // the handles are opened after the file is shared
	hidden       bool // the callers are outside the mount's PID namespace
	twoPages     bool // the end of the file is in another page than the header
	appends      bool // local writes have O_APPEND
	rotates      bool // a further program appends here throughout, and all other changes are truncations
	hiddenWriter bool // that program alone is hidden
	discards     bool // some of its WRITEs are the rest of a call that a truncation has cut
	private      bool // see modelFile
	reopens      bool // the file is open only during each read or store
	lateCuts     bool // see modelKernel
	lateFault    bool // nobody reads, and the mapping is first used after a few changes; see lateWriters
	chmods       bool // each change also sets new permissions
	links        bool // a further program calls link and utimes
	pushes       bool // the other client pushes sizes, which may arrive late
	denials      bool // see modelFile
	splicers     int  // further readers that use sendfile, which takes the page cache even for a direct handle
	oldKernel    bool // it cannot map direct handles, so visible callers read through the page cache
	weakExpiry   bool // see modelKernel
	unprivileged bool // likewise
	// wholePages is for how many changes the file keeps whole pages and does not shrink.
	wholePages int
	rareSeeds  []uint64 // they have found races that the usual seeds miss
}

// A read returns only bytes that the file had during the call, and does not fail. A write that
// succeeds is stored, and so is a store to a mapping. G1, G3
func TestKernelModel(t *testing.T) {
	testsize.Exhaustive(t)
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // goroutines that wake together then run in order
	for name, s := range map[string]scenario{
		"appends":            {},
		"truncations":        {truncations: true},
		"two writers":        {localWrites: true},
		"own writes":         {localWrites: true, mostlyLocal: true, twoPages: true},
		"own writes, mapped": {localWrites: true, mostlyLocal: true, truncations: true, mapping: true, lostLeases: true},
		"two truncate":       {truncations: true, localWrites: true},
		"mapping":            {mapping: true, localWrites: true},
		"lost leases":        {mapping: true, truncations: true, lostLeases: true},
		"watched header":     {watches: true, lostLeases: true, resumes: true, twoPages: true},
		"resumed sessions":   {truncations: true, localWrites: true, mapping: true, lostLeases: true, resumes: true, rareSeeds: []uint64{676}},
		"opened when shared": {truncations: true, localWrites: true, mapping: true, lostLeases: true, shared: true, rareSeeds: []uint64{7189, 930397}},
		"hidden callers":     {truncations: true, localWrites: true, mapping: true, lostLeases: true, hidden: true},
		"hidden, reopened":   {truncations: true, mapping: true, lostLeases: true, hidden: true, reopens: true},
		"hidden, chmod":      {truncations: true, mapping: true, hidden: true, chmods: true},
		"pushes":             {truncations: true, localWrites: true, pushes: true},
		"denied leases":      {truncations: true, localWrites: true, pushes: true, denials: true},
		"links":              {localWrites: true, pushes: true, links: true},
		"links, mapped":      {truncations: true, localWrites: true, mapping: true, pushes: true, links: true},
		"hidden links, lost": {truncations: true, localWrites: true, mapping: true, lostLeases: true, links: true, hidden: true, rareSeeds: []uint64{5506}},
		"links, denied":      {truncations: true, localWrites: true, pushes: true, links: true, denials: true, rareSeeds: []uint64{5092}},
		"links, appends":     {truncations: true, localWrites: true, appends: true, mapping: true, lostLeases: true, links: true},
		"hidden links":       {truncations: true, localWrites: true, mapping: true, pushes: true, links: true, hidden: true, rareSeeds: []uint64{55, 5435}},
		"hidden links, weak": {truncations: true, localWrites: true, mapping: true, pushes: true, links: true, hidden: true, weakExpiry: true, rareSeeds: []uint64{209, 237}},
		"hidden, no lock":    {truncations: true, localWrites: true, mapping: true, pushes: true, links: true, hidden: true, weakExpiry: true, unprivileged: true, rareSeeds: []uint64{30, 66}},
		"rotation, no lock":  {truncations: true, rotates: true, mapping: true, hiddenWriter: true, weakExpiry: true, unprivileged: true, rareSeeds: []uint64{58, 69}},
		"chmod":              {truncations: true, mapping: true, chmods: true},
		"late cuts":          {truncations: true, localWrites: true, mapping: true, shared: true, lateCuts: true, rareSeeds: []uint64{163}},
		"late fault":         {truncations: true, localWrites: true, mapping: true, lateFault: true},
		"reopened":           {truncations: true, mapping: true, shared: true, reopens: true, lateCuts: true, rareSeeds: []uint64{920652, 940621}},
		"sendfile":           {truncations: true, splicers: 1, rareSeeds: []uint64{86}},
		"sendfile, shared":   {truncations: true, localWrites: true, lostLeases: true, shared: true, splicers: 3, rareSeeds: []uint64{910182}},
		"two pages":          {truncations: true, localWrites: true, mapping: true, lostLeases: true, twoPages: true},
		"whole pages":        {localWrites: true, mapping: true, lostLeases: true, shared: true, wholePages: modelSteps},
		"growing pages":      {localWrites: true, mapping: true, shared: true, wholePages: 20, follows: true},
		"appends, unmapped":  {truncations: true, localWrites: true, appends: true},
		"appends here":       {truncations: true, localWrites: true, appends: true, mapping: true, rareSeeds: []uint64{258, 5289, 6753, 920960, 941850}},
		"rotation":           {truncations: true, rotates: true, rareSeeds: []uint64{554}},
		"rotation, mapped":   {truncations: true, rotates: true, mapping: true, rareSeeds: []uint64{70, 204}},
		"rotation, lost":     {truncations: true, rotates: true, mapping: true, lostLeases: true, rareSeeds: []uint64{212}},
		"rotation, shared":   {truncations: true, rotates: true, mapping: true, shared: true},
		"rotation, hidden":   {truncations: true, rotates: true, mapping: true, hidden: true, rareSeeds: []uint64{248}},
		"rotation, mixed":    {truncations: true, rotates: true, mapping: true, hiddenWriter: true},
		"rotation, weak":     {truncations: true, rotates: true, mapping: true, hiddenWriter: true, weakExpiry: true, rareSeeds: []uint64{45, 49}},
		"rotation, private":  {truncations: true, rotates: true, mapping: true, private: true},
		"rotation, late":     {truncations: true, rotates: true, mapping: true, lateCuts: true, rareSeeds: []uint64{1218}},
		"rotation, cut":      {truncations: true, rotates: true, mapping: true, discards: true, rareSeeds: []uint64{12036}},
		"rotation, sendfile": {truncations: true, rotates: true, splicers: 1},
		"leaves whole pages": {truncations: true, localWrites: true, mapping: true, lostLeases: true, shared: true, wholePages: 10},
	} {
		t.Run(name, func(t *testing.T) {
			for _, seed := range seedsWith(testsize.Seeds(t, 4, int(*modelSeeds)), s.rareSeeds) {
				s.oldKernel = seed%2 == 0 && !s.weakExpiry && s.splicers == 0 // which splices by read
				t.Run(fmt.Sprint(seed), func(t *testing.T) { synctest.Test(t, func(t *testing.T) { newModel(t, s, seed).run() }) })
			}
		})
	}
}

// seedsWith returns so many seeds, and the rare ones.
func seedsWith(count int, rare []uint64) []uint64 {
	seeds := slices.Clone(rare)
	for i := range uint64(count) {
		seeds = append(seeds, *modelSeed+i)
	}
	slices.Sort(seeds)
	return slices.Compact(seeds)
}

// model runs programs on a modelKernel. Its methods need mu.
type model struct {
	*modelKernel
	scenario
	programs int  // that are running
	done     bool // the writer is

	leftWholePages bool

	completed   int    // the index in the history of the last change that has returned
	localChange []byte // the contents after the local write in progress, or nil
	truncated   int    // odd during a local truncation
	header      [headerSize]byte
}

func newModel(t *testing.T, s scenario, seed uint64) *model {
	initial := bytes.Repeat([]byte{1}, kernelPage-100)
	if s.wholePages > 0 {
		initial = bytes.Repeat([]byte{1}, kernelPage)
	} else if s.twoPages {
		initial = bytes.Repeat([]byte{1}, 2*kernelPage-100)
	}
	return newModelOf(t, s, seed, initial)
}

func newModelOf(t *testing.T, s scenario, seed uint64, initial []byte) *model {
	sched := &schedule{seed: seed}
	sched.changed.L = &sched.mu
	file := &modelFile{schedule: sched, t: t, history: [][]byte{initial}, shared: s.shared, resumes: s.resumes, chmods: s.chmods, denials: s.denials, repeats: s.rotates, private: s.private}
	k := &modelKernel{
		schedule: sched, file: file, zeroesOnWriteBack: !s.oldKernel, weakExpiry: s.weakExpiry, unprivileged: s.unprivileged, lateCuts: s.lateCuts || s.hidden, lateWriters: s.lateFault, hidesCallers: s.hidden, size: uint64(len(initial)), mtime: 1, maxSize: max(maxModelSize, uint64(len(initial))),
		threads: map[uint32]*thread{}, inFlight: map[uint64]bool{}, pages: map[uint64]*page{},
	}
	k.tracker = New(Config{Kernel: k, Threads: k, Sizes: k, Leases: file, Now: time.Now, Log: slog.New(slog.DiscardHandler), DirectWrites: !s.oldKernel, NoDirectMmap: s.oldKernel, ExpiresEntries: s.weakExpiry, WeakExpiry: s.weakExpiry})
	file.tracker = k.tracker
	k.tracker.ReplyEntry(new(k.tracker.Begin(t.Context(), &fuse.InHeader{})), FromLookup, backend.Entry{}, new(file.attr()))
	m := &model{modelKernel: k, scenario: s, header: [headerSize]byte(initial)}
	file.fail = m.fail
	return m
}

// watch ends the tests if a scenario takes as long as a wait that gives up.
func (m *model) watch() (stop func() bool) {
	return time.AfterFunc(either(m.scenario.unprivileged, time.Hour, maxReplyWait/2), func() {
		for _, step := range m.steps[max(0, len(m.steps)-*modelTrace):] {
			fmt.Println(step...)
		}
		debug.SetTraceback("all")
		panic(m.file.t.Name() + " hangs")
	}).Stop
}

func (m *model) run() {
	stop := m.watch()
	m.locked(func() {
		for range either(m.lateFault, 0, 3) {
			m.start(unix.O_RDONLY, m.readTheEnd)
		}
		for range m.splicers {
			m.start(unix.O_RDONLY, func(t *thread, h *Handle, random *rand.Rand) {
				t.splices = true
				m.readTheEnd(t, h, random)
			})
		}
		if m.mapping {
			m.start(unix.O_RDWR, m.storeToHeader)
		}
		if m.rotates {
			t := m.modelKernel.newProgram(m.hidden || m.hiddenWriter)
			h := m.open(t, unix.O_WRONLY|unix.O_APPEND)
			m.loop(t, func(t *thread, random *rand.Rand) { m.appendRecord(t, h, random) })
		}
		if m.links {
			m.loop(m.newProgram(), m.linkOrSetTimes)
		}
		if m.follows {
			m.start(unix.O_RDONLY, m.followHeader)
		}
		if m.watches {
			m.start(unix.O_RDONLY, m.watchHeader)
			m.start(unix.O_RDONLY, m.watchHeader)
		}
		if m.reopens {
			m.loop(m.newProgram(), func(t *thread, random *rand.Rand) { m.modify(t, nil, random) })
		} else {
			m.backHandle = m.open(m.newProgram(), unix.O_RDWR)
			m.start(unix.O_RDWR|either[uint32](m.appends, unix.O_APPEND, 0), m.modify)
		}
		m.until(func() bool { return m.programs == 0 })
		if m.chmods { // no other call cancels this reply
			m.unmap()
			m.unlocked(func() { time.Sleep(time.Second) })
			m.file.changeElsewhere(false, func() { m.file.put(uint64(len(m.file.data())), []byte{1}) })
			if m.stat(m.newProgram()); m.mode != m.file.attr().Mode {
				m.fail("a permission check uses the mode %o, want %o", m.mode, m.file.attr().Mode)
			}
		}
		m.unmap()
		if got := m.file.data()[:headerSize]; !bytes.Equal(got, m.header[:]) {
			m.fail("the header is %v after the stores and writes %v", got, m.header)
		}
	})
	stop()
	time.Sleep(time.Minute) // for background invalidations
}

// unmap is munmap and close.
func (m *model) unmap() {
	t := m.newThread()
	if m.invalidate(t, 0, m.maxSize); !m.reopens {
		m.sync(t, m.backHandle, 0, 0)
	}
}

func (m *model) fail(format string, args ...any) {
	if m.file.t.Failed() {
		return
	}
	for _, step := range m.steps[max(0, len(m.steps)-*modelTrace):] {
		m.file.t.Log(step...)
	}
	m.file.check(fmt.Errorf(format, args...))
	m.done = true
}

func (m *model) newProgram() *thread { return m.modelKernel.newProgram(m.hidden) }

// open is fuse_open.
func (m *model) open(t *thread, flags uint32) (h *Handle) {
	if m.call(t, func(r *Request) { h = m.tracker.Open(r, modelNode, m.file, flags) }); flags == unix.O_RDWR {
		m.backHandle = h
	}
	if m.wholePages > 0 && h.bypasses {
		m.fail("a file of whole pages is not cached")
	}
	if h.OpenFlags&fuse.FOPEN_KEEP_CACHE == 0 {
		m.invalidate(t, 0, m.maxSize)
	}
	t.activity = asleep
	return h
}

// start opens the file and repeats a step on a new thread until the writer is done.
func (m *model) start(flags uint32, step func(*thread, *Handle, *rand.Rand)) {
	t := m.newProgram()
	if !m.reopens {
		h := m.open(t, flags)
		m.loop(t, func(t *thread, random *rand.Rand) { step(t, h, random) })
		return
	}
	m.loop(t, func(t *thread, random *rand.Rand) {
		if m.stat(t); random.IntN(4) > 0 {
			return
		}
		h := m.open(t, flags)
		if step(t, h, random); flags == unix.O_RDWR {
			m.unlocked(func() { m.delay(t.number) })
			m.sync(t, h, 0, headerSize)
		}
		m.call(t, func(*Request) { m.tracker.Release(h) })
	})
}

func (m *model) loop(t *thread, step func(*thread, *rand.Rand)) {
	m.programs++
	random := rand.New(rand.NewPCG(m.seed, uint64(m.programs)))
	go m.locked(func() {
		for !m.done {
			step(t, random)
			t.activity = asleep
			m.unlocked(func() { time.Sleep(time.Duration(random.Int64N(int64(2 * time.Millisecond)))) })
		}
		m.programs--
	})
}

func (m *model) stat(t *thread) {
	first := m.completed
	t.stats = true
	size, mtime := m.getattr(t, nil)
	t.stats = false
	if int(mtime) <= first && !m.mapping { // the model's write-backs invalidate no times
		m.fail("stat shows the time of change %d after change %d", mtime, first+1)
	}
	if !slices.ContainsFunc(m.file.history[first:], func(s []byte) bool { return len(s) == int(size) }) {
		m.fail("stat shows %d bytes, which the file did not have", size)
	}
}

func (m *model) linkOrSetTimes(t *thread, random *rand.Rand) {
	links := random.IntN(2) == 0
	m.changeUnderLock(t, links, func(r *Request, attr *client.Attr) bool {
		if links {
			m.tracker.ReplyEntry(r, FromLink, backend.Entry{}, attr)
		} else {
			m.tracker.ReplySetAttr(r, attr, false)
		}
		return true
	})
}

func (m *model) readTheEnd(t *thread, h *Handle, random *rand.Rand) {
	first, truncated := m.completed, m.truncated
	if random.IntN(12) == 0 {
		m.seekEnd(t, h)
	}
	if random.IntN(4) == 0 {
		m.stat(t)
		return
	}
	off := uint64(max(headerSize, len(m.file.data())-random.IntN(300)))
	const size = 600
	got, err := m.read(t, h, off, size)
	if err != nil && !m.mayFail() {
		m.fail("read at %d: %v", off, err)
	}
	candidates := append(slices.Clone(m.file.history[first:]), m.localChange)
	// As on ext4, a read beside a local truncation may end anywhere between the two sizes, and see
	// zeros in the tail of a page that it is copying.
	besideTruncation := truncated%2 == 1 || m.truncated != truncated
	// The model's other client syncs nothing, so sendfile may stop at an old size.
	if end := int(off) + len(got); err == nil && !besideTruncation && !t.splices && len(got) < size && !slices.ContainsFunc(m.file.history[first:], func(s []byte) bool { return len(s) <= end }) {
		m.fail("the read ends at %d, before the file does", end)
	}
	for i, c := range got {
		at := int(off) + i
		if c == 0 && besideTruncation {
			continue
		}
		if !slices.ContainsFunc(candidates, func(s []byte) bool { return at < len(s) && s[at] == c }) {
			m.fail("byte %d is read as %d, which the file did not have there; it has %d bytes", at, c, len(m.file.data()))
			return
		}
	}
}

// mayFail reports whether a read may fail in place of showing zeros. A splice sends no request that could wait
// for an append's turn, and its page is then that of other readers too. Without the inode lock, nothing shows
// that a hidden append has returned.
func (m *model) mayFail() bool { return (m.splicers > 0 || m.scenario.unprivileged) && m.rotates }

// mayInterruptChange reports whether a buffered write or a truncation may fail. A thread that applies
// another client's truncation can sleep for a mapping's page, which waits for that change.
func (m *model) mayInterruptChange(err error) bool {
	return m.mapping && m.truncations && (proto.KindOf(err) == proto.Interrupted || err == errHeld)
}

// followHeader checks that a size which a READ has raised shows no padding.
func (m *model) followHeader(t *thread, h *Handle, _ *rand.Rand) {
	_, _ = m.load(t, h, 0) // only for its READ
	if got, err := m.load(t, h, m.size-1); !m.leftWholePages && (err != nil || got == 0) {
		m.fail("the last byte of the mapping is %d (%v)", got, err)
	}
}

// watchHeader checks that a mapping shows no byte from before a write that has returned.
func (m *model) watchHeader(t *thread, h *Handle, _ *rand.Rand) {
	for at := slots; at < headerSize; at++ {
		first := m.completed
		got, err := m.load(t, h, uint64(at))
		if err != nil || !slices.ContainsFunc(m.file.history[first:], func(s []byte) bool { return s[at] == got }) {
			m.fail("the mapping shows %d at %d after %d was written (%v)", got, at, m.file.history[first][at], err)
			return
		}
	}
}

func (m *model) storeToHeader(t *thread, h *Handle, random *rand.Rand) {
	if m.lateFault && len(m.file.history) < 4 {
		return
	}
	slot := random.IntN(slots)
	value := m.header[slot]%255 + 1
	if err := m.store(t, h, uint64(slot), value); err == nil {
		if m.header[slot] = value; random.IntN(4) == 0 {
			m.sync(t, h, 0, headerSize)
		}
	} else {
		m.fail("page fault: %v", err)
	}
}

// modify makes one change at a time, here or elsewhere, so that the file has no holes and no zeros.
func (m *model) modify(t *thread, h *Handle, random *rand.Rand) {
	for step := 2; step < modelSteps && !m.done; step++ {
		size := uint64(len(m.file.data()))
		off := size - uint64(random.IntN(2)*random.IntN(100))
		data := bytes.Repeat([]byte{byte(step)}, 1+random.IntN(120))
		shorter, lost := size-1-uint64(random.IntN(250)), m.lostLeases && random.IntN(3) == 0
		local, truncate := m.localWrites && random.IntN(2) == 0, m.truncations && random.IntN(3) == 0
		if m.rotates {
			truncate, shorter = true, max(2*headerSize, size-min(size, uint64(random.IntN(400))))
		}
		if m.mostlyLocal && random.IntN(4) > 0 {
			local, truncate = true, false
			m.readTheEnd(t, h, random)
		}
		if step >= m.wholePages {
			m.leftWholePages = m.wholePages > 0
		} else if truncate = false; size < maxModelSize-uint64(kernelPage) && random.IntN(6) == 0 {
			off, data = size, bytes.Repeat(data[:1], kernelPage)
		} else {
			off = size - uint64(len(data)+random.IntN(200))
		}
		switch {
		case local && truncate:
			m.truncated++
			if err := m.truncate(t, shorter); err != nil && !m.mayInterruptChange(err) {
				m.fail("truncate: %v", err)
			}
			m.truncated++
		case local:
			t.activity = asleep
			m.writeHere(either(random.IntN(2) == 0, t, m.newProgram()), h, either(m.appends, size, off), data)
		case truncate:
			t.activity = asleep
			m.file.changeElsewhere(lost, func() { m.file.cutTo(shorter) })
		default:
			t.activity = asleep
			m.file.changeElsewhere(lost, func() {
				slot := slots + random.IntN(slots)
				m.header[slot] = byte(step)
				m.file.put(uint64(slot), m.header[slot:slot+1])
				m.file.put(off, data)
			})
		}
		if attr := m.file.attr(); m.pushes && !local && random.IntN(3) == 0 {
			time.AfterFunc(time.Duration(random.Int64N(int64(4*time.Millisecond))), func() { m.tracker.RaiseSize(context.Background(), modelNode, attr.Size, attr.Change) })
		}
		m.completed, t.activity = len(m.file.history)-1, asleep
		m.unlocked(func() { time.Sleep(time.Duration(random.Int64N(int64(3 * time.Millisecond)))) })
	}
	m.done = true
}

// appendRecord may find the kernel's size too large, and then raises it further.
func (m *model) appendRecord(t *thread, h *Handle, random *rand.Rand) {
	for range 1 + random.IntN(4) {
		record := bytes.Repeat([]byte{byte(1 + random.IntN(255))}, 1+random.IntN(120))
		if max(m.size, uint64(len(m.file.data()))) > maxModelSize-2*120 {
			return
		}
		t.discarded = m.discards && random.IntN(3) == 0
		if n, err := m.write(t, h, 0, record); n != len(record) {
			m.fail("an append stores %d of %d bytes: %v", n, len(record), err)
		}
		m.completed = len(m.file.history) - 1
	}
}

// writeHere repeats a write that is interrupted or short, as programs do. Only a buffered one may be
// interrupted, and only in a file without whole pages.
func (m *model) writeHere(t *thread, h *Handle, off uint64, data []byte) {
	m.localChange = append(slices.Clone(m.file.data()[:off]), data...)
	defer func() { m.localChange, t.activity = nil, asleep }()
	for done, interrupts := 0, 0; done < len(data) && !m.done; {
		n, err := m.write(t, h, off+uint64(done), data[done:])
		if done += n; err == nil {
			continue
		}
		if interrupts++; !m.mayInterruptChange(err) || h.bypasses || m.wholePages > 0 && !m.leftWholePages || interrupts > 20 {
			m.fail("write at %d: %v", off, err)
		}
		if err == errHeld { // the data is written
			return
		}
		t.activity = asleep
		m.unlocked(func() { time.Sleep(time.Millisecond) })
	}
	if stored := m.file.data(); !bytes.HasPrefix(stored[off:], data) {
		m.fail("%d bytes were written at %d, but the file has %v", len(data), off, stored[off:])
	}
}
