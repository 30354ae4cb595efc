package dirprefetch

import (
	"context"
	"testing"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// endlessDir serves full pages, and lacks attributes until it has been read contended times.
type endlessDir struct {
	Source
	reads, getAttrs, contended int
}

func (d *endlessDir) ReadPage(_ context.Context, _ fstypes.Cred, req *pb.ReadDirRequest) (fstypes.DirPage, error) {
	d.reads++
	return *fullPage(req, nil), nil
}

func (d *endlessDir) GetAttr(context.Context, proto.InodeID) (fstypes.Attr, error) {
	d.getAttrs++
	return fstypes.Attr{}, proto.Stale
}

func (d *endlessDir) CachedAttrs(entries []fstypes.DirEntry) int {
	if d.reads < d.contended {
		return len(entries)
	}
	return 0
}

func newPrefetcher(t *testing.T) (*Prefetcher, *metacache.DirState, *endlessDir) {
	cache, source := &fakeCache{}, &endlessDir{}
	state := cache.lease(1)
	return New(cache, source, func(task func(context.Context)) { task(t.Context()) }), state, source
}

func TestTheNextPageIsServedOnlyIfStillValid(t *testing.T) {
	for name, test := range map[string]struct {
		cred      fstypes.Cred
		mutations uint64
		contended int
		want      Stats
	}{
		"unchanged":          {want: Stats{Pages: 2, PageHits: 1}},
		"mutated":            {mutations: 1, want: Stats{Pages: 1}},
		"attributes missing": {contended: 9, want: Stats{Pages: 1}},
		"not root":           {cred: fstypes.Cred{UID: 1}},
	} {
		p, state, source := newPrefetcher(t)
		first, _ := p.ReadDir(t.Context(), test.cred, 1, 0, fstypes.AllAttrs)
		state.Version.Since, source.contended = test.mutations, test.contended
		cookie := uint64(len(first.Entries))
		second, err := p.ReadDir(t.Context(), test.cred, 1, cookie, fstypes.AllAttrs)
		if err != nil || second.Entries[0].Cookie != cookie+1 || p.Stats() != test.want {
			t.Errorf("%s: error %v, counters %+v, want %+v", name, err, p.Stats(), test.want)
		}
	}
}

func TestPrefetchedPagesAreBounded(t *testing.T) {
	p, _, _ := newPrefetcher(t)
	for range 3 * maxPages {
		_, _ = p.ReadDir(t.Context(), fstypes.Cred{}, 1, 0, fstypes.KnownAttrs)
	}
	if len(p.pages) != maxPages {
		t.Errorf("%d pages are buffered", len(p.pages))
	}
}

func TestFetchAttrsRetriesABoundedNumberOfTimes(t *testing.T) {
	for contended, want := range map[int]int{0: 0, 1: 1, 2: 2, 99: attrAttempts} {
		p, _, source := newPrefetcher(t)
		source.contended = contended
		err := p.FetchAttrs(t.Context(), 1, []fstypes.DirEntry{{Cookie: 3}})
		if err != nil || source.reads != want || source.getAttrs != max(want-1, 0) {
			t.Errorf("contended %d times: error %v, %d reads, %d waits", contended, err, source.reads, source.getAttrs)
		}
	}
}
