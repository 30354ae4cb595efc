package coherence

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestContentionBeginsAndEnds(t *testing.T) {
	now := time.Unix(1, 0)
	c := newContention(func() time.Time { return now })
	heat := func() {
		t.Helper()
		if c.changed(7, 1, false) || c.changed(7, 1, true) || !c.changed(7, 2, true) {
			t.Fatal("the second recall must start the contention")
		}
	}
	heat()
	for n := 1; n <= cacheAfter+1; n++ {
		if contended, mayCache := c.read(7, 3); !contended || mayCache != (n > cacheAfter) {
			t.Errorf("read %d: contended %v, may cache %v", n, contended, mayCache)
		}
	}
	for n := 1; n <= soloAfter+1; n++ {
		if contended := c.changed(7, 1, false); contended != (n <= soloAfter) {
			t.Errorf("change %d of one session: contended %v", n, contended)
		}
	}
	heat()
	now = now.Add(contentionGap + 1)
	if contended, _ := c.read(7, 3); contended {
		t.Error("an idle directory is contended")
	}
}

func TestHeavyReaderOfAContendedDirectoryAsksOncePerChange(t *testing.T) {
	const dir, writer, reader, changes = 7, 1, 2, 3 * heavyFor
	c := newContention(func() time.Time { return time.Unix(1000, 0) })
	// round makes a change and some reads, and returns how many of those needed a request.
	round := func(by proto.SessionID, reads int) (requests int, leased bool) {
		c.changed(dir, by, true)
		for ; requests < reads && !leased; requests++ {
			_, leased = c.read(dir, reader)
		}
		return requests, leased
	}
	round(writer, 0)
	total := 0
	for range changes {
		requests, _ := round(writer, 100)
		total += requests
	}
	if limit := changes + 3*cacheAfter; total > limit {
		t.Errorf("%d requests for %d changes, want at most %d", total, changes, limit)
	}
	for range heavyFor {
		round(writer, 1)
	}
	if _, leased := round(writer, 1); leased {
		t.Error("a reader that has slowed down still costs the writer a recall")
	}
	round(writer, 100)
	if _, leased := round(reader, 1); leased {
		t.Error("a session that changes the directory too still gets a lease at once")
	}
}

// G3: a reader keeps its data only if commits account for every change.
func TestJournalKnowsOnlyUnbrokenHistory(t *testing.T) {
	commit := func(j *Journal, change uint64) {
		j.Committed(7, &pb.ByteRange{Start: change, End: change + 1}, &state.Result{Attr: state.Attr{Change: change}}, nil)
	}
	for name, test := range map[string]struct {
		between func(*Journal)
		change  uint64
		known   bool
	}{
		"no change":              {func(*Journal) {}, 10, true},
		"commits out of order":   {func(j *Journal) { commit(j, 12); commit(j, 11) }, 12, true},
		"another kind of change": {func(j *Journal) { commit(j, 12) }, 12, false},
		"an expired writer":      {(*Journal).ForgetChanges, 10, false},
		"a failed commit":        {func(j *Journal) { j.Committed(7, nil, &state.Result{}, proto.NoSpace) }, 10, false},
		"an older client":        {func(j *Journal) { j.Committed(7, nil, &state.Result{Attr: state.Attr{Change: 11}}, nil) }, 11, false},
		"a repeated commit": {func(j *Journal) {
			j.Committed(7, &pb.ByteRange{}, &state.Result{Repeated: true, Attr: state.Attr{Change: 11}}, nil)
		}, 11, false},
		"too many commits": {func(j *Journal) {
			for k := range uint64(journalLength + 1) {
				commit(j, 11+k)
			}
		}, 11 + journalLength, false},
	} {
		j := newJournal(1 << 32)
		first := j.ChangesSince(7, &pb.DataVersion{}, 10)
		test.between(j)
		got := j.ChangesSince(7, first.Version, test.change)
		if first.Known || got.Known != test.known || got.Known && uint64(len(got.Modified)) != test.change-10 {
			t.Errorf("%s: %v", name, got)
		}
		if newJournal(2<<32).ChangesSince(7, first.Version, 10).Known {
			t.Errorf("%s: another term knows the version", name)
		}
	}
}
