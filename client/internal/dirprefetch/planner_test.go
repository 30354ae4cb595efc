package dirprefetch

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type fakeCache struct {
	dirs         map[proto.InodeID]*metacache.DirState
	cached, used int
}

func (c *fakeCache) Dir(ino proto.InodeID) metacache.DirState {
	if state := c.dirs[ino]; state != nil {
		return *state
	}
	return metacache.DirState{}
}

func (c *fakeCache) HoldsExclusive(proto.InodeID) bool { return true }
func (c *fakeCache) PrefetchedListings() (int, int)    { return c.cached, c.used }

// lease gives a directory a valid shared lease.
func (c *fakeCache) lease(ino proto.InodeID) *metacache.DirState {
	if c.dirs == nil {
		c.dirs = map[proto.InodeID]*metacache.DirState{}
	}
	c.dirs[ino] = &metacache.DirState{Generation: 1, Cacheable: true, Acquirable: true, Version: fstypes.DirVersion{Generation: 1}}
	return c.dirs[ino]
}

// list caches a listing of dir with n subdirectories, numbered from 100*dir.
func (c *fakeCache) list(dir proto.InodeID, n int) {
	state := c.dirs[dir]
	state.Listed, state.ListingCurrent, state.HasEntries = true, true, true
	for i := range proto.InodeID(n) {
		c.lease(100*dir + i).Parent = dir
		state.Subdirs = append(state.Subdirs, 100*dir+i)
	}
}

func setup() (p *planner, c *fakeCache, now *time.Time) {
	c, now = &fakeCache{}, new(time.Time)
	*now = time.Unix(1e9, 0)
	c.lease(1)
	return newPlanner(c, func() time.Time { return *now }), c, now
}

// fullPage answers a request with as many entries as it allows.
func fullPage(req *pb.ReadDirRequest, attr *fstypes.Attr) *fstypes.DirPage {
	page := &fstypes.DirPage{}
	for i := range uint64(req.MaxEntries) {
		page.Entries = append(page.Entries, fstypes.DirEntry{Cookie: req.Cookie + i + 1, Attr: attr})
	}
	return page
}

// missesUntilBatch reports lookup misses in directory 1 until one triggers a request.
func missesUntilBatch(p *planner) (misses int, req *pb.ReadDirRequest) {
	for req == nil && misses < 1000 {
		req, misses = p.missed(1, missFound), misses+1
	}
	return misses, req
}

func TestStatAheadDoublesUpToItsShare(t *testing.T) {
	p, _, _ := setup()
	if p.missed(1, missFound) != nil {
		t.Fatal("the first miss triggered a request")
	}
	var sizes []uint32
	read := uint64(0)
	for req := p.missed(1, missFound); req != nil; req = p.missed(1, missFound) {
		if req.Cookie != read || req.Alone || p.missed(1, missFound) != nil {
			t.Fatalf("after %d entries: request %v, or a second one while it is in flight", read, req)
		}
		sizes, read = append(sizes, req.MaxEntries), read+uint64(req.MaxEntries)
		p.batchDone(1, "", fullPage(req, &fstypes.Attr{}), nil)
	}
	if !slices.Equal(sizes[:6], []uint32{64, 128, 256, 512, 1024, 1024}) || read < maxShared || read >= maxShared+attrsPage {
		t.Errorf("read %d entries in batches of %v", read, sizes)
	}
}

func TestStatAheadBacksOffUnderContention(t *testing.T) {
	p, _, _ := setup()
	for _, want := range []int{2, 2, 4, 8, 16, 32, 64, 64} {
		misses, req := missesUntilBatch(p)
		if misses != want || req.Cookie != 0 {
			t.Fatalf("request %v after %d misses, want %d", req, misses, want)
		}
		p.batchDone(1, "", fullPage(req, nil), nil)
	}
	if p.entries == 0 || p.wastedEntries != p.entries {
		t.Errorf("%d of %d entries count as wasted", p.wastedEntries, p.entries)
	}
}

func TestStatAheadStartsOver(t *testing.T) {
	for name, test := range map[string]struct {
		event  func(*metacache.DirState)
		misses int
	}{
		"new lease":       {func(s *metacache.DirState) { s.Generation++ }, 2},
		"entries dropped": {func(s *metacache.DirState) { s.Resets++ }, 1},
		"upgrade":         {func(s *metacache.DirState) { s.Exclusive = true }, 1},
	} {
		p, c, _ := setup()
		_, req := missesUntilBatch(p)
		p.batchDone(1, "", fullPage(req, &fstypes.Attr{}), nil)
		test.event(c.dirs[1])
		if misses, req := missesUntilBatch(p); misses != test.misses || req.Cookie != 0 || req.Alone != c.dirs[1].Exclusive {
			t.Errorf("%s: request %v after %d misses", name, req, misses)
		}
	}
}

func TestStatAheadStopsAfterAnError(t *testing.T) {
	p, _, _ := setup()
	missesUntilBatch(p)
	p.batchDone(1, "", &fstypes.DirPage{}, proto.Access)
	if _, req := missesUntilBatch(p); req != nil {
		t.Errorf("requested %v", req)
	}
}

func TestAWalkPrefetchesWhatFollows(t *testing.T) {
	p, c, _ := setup()
	c.list(1, 20)
	c.dirs[103].ListingCurrent, c.dirs[104].Uncacheable = true, true
	if req := p.list(100, 0, fstypes.KnownAttrs); len(req.Also) > 0 || req.MaxEntries != firstAttrPage || p.beforeLookup(119) != nil {
		t.Errorf("first step: %v", req)
	}
	if req := p.list(101, 0, fstypes.KnownAttrs); !slices.Equal(req.Also, []uint64{102, 105, 106, 107}) || req.Deep != 0 {
		t.Errorf("second step: %v", req)
	}
	if req := p.beforeLookup(108); len(req.GetAlso()) != 8 || req.Deep != 8 {
		t.Errorf("third step, by lookup: %v", req)
	}
}

func TestAWalkContinuesInTheNextSubtree(t *testing.T) {
	p, c, _ := setup()
	c.list(1, 2)
	c.list(100, 3)
	c.list(101, 9)
	p.list(10000, 0, fstypes.NoAttrs)
	if req := p.list(10001, 0, fstypes.NoAttrs); !slices.Equal(req.Also, []uint64{10002, 10100, 10101, 10102}) {
		t.Errorf("prefetched %v", req.Also)
	}
}

func TestUnusedPrefetchesEndAWalk(t *testing.T) {
	p, c, _ := setup()
	c.list(1, 99)
	restarts := 0
	for dir := range proto.InodeID(40) {
		req := p.list(100+dir, 0, fstypes.NoAttrs)
		c.cached += len(req.Also)
		if unused := c.cached - p.walk.cached; unused > walkWindow.Max {
			t.Fatalf("%d unused listings in one walk", unused)
		}
		if dir > 0 && len(req.Also) == 0 {
			restarts++
		}
	}
	if restarts == 0 {
		t.Error("the walk never ended")
	}
}

func TestADirectoryIsAcquiredOnItsSecondMutation(t *testing.T) {
	p, c, _ := setup()
	c.lease(2).Complete = true
	c.lease(3).Acquirable = false
	got := []bool{p.mutated(1), p.mutated(1), p.mutated(2), p.mutated(3), p.mutated(3)}
	if !slices.Equal(got, []bool{false, true, true, false, false}) {
		t.Errorf("acquired: %v", got)
	}
	if p.acquired(&fstypes.Attr{Inode: 1}) == nil || p.acquired(&fstypes.Attr{Inode: 2}) != nil ||
		p.acquired(&fstypes.Attr{Inode: 1, Size: namesPage + 1}) != nil {
		t.Error("names must be read exactly if they are few and not all known")
	}
}

func TestATreeRemovalTakesDirectoriesOver(t *testing.T) {
	p, c, now := setup()
	for dir := range proto.InodeID(removalAfter) {
		if p.beforeRemove(1) != nil {
			t.Fatalf("took over after %d directories", dir)
		}
		c.lease(10 + dir).Complete = true
		p.mutated(10 + dir)
	}
	for range 3 { // local removals keep it going
		*now = now.Add(seriesGap)
		p.removedLocally(10)
	}
	req := p.beforeRemove(1)
	if !req.GetAlone() || !p.list(2, 0, fstypes.KnownAttrs).Alone {
		t.Fatalf("not exclusive: %v", req)
	}
	if p.batchDone(1, "", &fstypes.DirPage{End: true}, nil); p.beforeRemove(1) != nil {
		t.Error("took a directory over twice")
	}
	if *now = now.Add(seriesGap + 1); p.beforeRemove(10) != nil {
		t.Error("took over after a pause")
	}
}

func TestStatAheadWithoutALeaseFollowsAListing(t *testing.T) {
	p, c, _ := setup()
	*c.dirs[1] = metacache.DirState{Leasing: true}
	if _, req := missesUntilBatch(p); req != nil {
		t.Fatalf("without a listing: %v", req)
	}
	p.listedWithout(1, 500, 100)
	for range statAheadAfter {
		if p.missed(1, missAbsent) != nil {
			t.Fatal("lookups of absent names triggered a request")
		}
	}
	misses, req := missesUntilBatch(p)
	if misses != statAheadAfter || req.Cookie != 500 || !req.Wait {
		t.Fatalf("request %v after %d misses", req, misses)
	}
	p.batchDone(1, "", fullPage(req, &fstypes.Attr{}), nil)
	c.lease(1)
	if next := p.missed(1, missFound); next.GetCookie() != 500+uint64(req.MaxEntries) {
		t.Errorf("under a new lease: %v", next)
	}
}

func TestStatAheadHasNoLimitForACallerThatFollowsIt(t *testing.T) {
	p, c, _ := setup()
	_, req := missesUntilBatch(p)
	for read := uint64(0); read < 2*maxWanted; req = p.missed(1, missFound) {
		if req.GetCookie() != read {
			t.Fatalf("after %d entries: %v", read, req)
		}
		page := fullPage(req, &fstypes.Attr{})
		page.Entries[0].Name = "missed"
		p.batchDone(1, "missed", page, nil)
		read += uint64(req.MaxEntries)
		c.dirs[1].Resets++
	}
}

func TestATreeRemovalTakesSiblingsAlong(t *testing.T) {
	p, c, _ := setup()
	c.list(1, 12)
	for dir := range proto.InodeID(removalAfter) {
		c.dirs[100+dir].Exclusive = true
		p.mutated(100 + dir)
	}
	c.dirs[111].Acquirable = false
	if req := p.beforeRemove(109); !slices.Equal(req.GetAlso(), []uint64{110, 103, 104}) {
		t.Errorf("first request: %v", req)
	}
	if req := p.beforeRemove(105); len(req.GetAlso()) != 2*removalAfter {
		t.Errorf("second request: %v", req)
	}
}
