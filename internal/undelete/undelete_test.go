package undelete

import (
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto/pb"
)

func nanos(seconds float64) int64 { return 1e15 + int64(seconds*1e9) }

// world is a directory /d and its trash.
type world struct {
	entries []Entry
	gaps    []Gap
	live    map[string]map[string]File
}

// parse reads removals below /d, oldest first, as "NAME BORN REMOVED [MARK]" with times in seconds.
// "." is /d itself, and a directory ends in a slash. The mark "lost" makes a gap in the directory.
// The live files are "NAME BORN CHANGED". Nothing is written after its birth.
func parse(t *testing.T, history, live string) *world {
	w := &world{live: map[string]map[string]File{"/d": {}}}
	each := func(lines string, fn func(name string, dir bool, from, to int64, mark string)) {
		for line := range strings.SplitSeq(lines, ";") {
			var name, mark string
			var from, to float64
			if n, _ := fmt.Sscan(line, &name, &from, &to, &mark); n >= 3 {
				fn(path.Join("/d", name), name == "." || strings.HasSuffix(name, "/"), nanos(from), nanos(to), mark)
			} else if line != "" {
				t.Fatalf("cannot parse %q", line)
			}
		}
	}
	each(live, func(name string, dir bool, born, changed int64, _ string) {
		for f := (File{dir, born, born, changed}); name != "/d"; name, f = path.Dir(name), (File{Dir: true}) {
			if w.live[path.Dir(name)] == nil {
				w.live[path.Dir(name)] = map[string]File{}
			}
			w.live[path.Dir(name)][path.Base(name)] = f
		}
	})
	ids, removed := map[string]uint64{}, map[string]bool{}
	id := func(name string) uint64 {
		if ids[name] == 0 {
			ids[name] = uint64(1000 + len(ids))
		}
		return ids[name]
	}
	each(history, func(name string, dir bool, _, _ int64, _ string) { removed[name] = dir })
	each(history, func(name string, dir bool, born, gone int64, mark string) {
		parent := path.Dir(name)
		if mark == "lost" {
			w.gaps = append(w.gaps, &pb.TrashGap{
				Directory: id(parent), DirectoryRemoved: removed[parent], Path: []byte(parent), Names: 1,
				BtimeNs: born, RemovedNs: gone, FirstBtimeNs: born, LastRemovedNs: gone,
			})
			return
		}
		_, taken := w.live[parent][path.Base(name)]
		n := uint64(len(w.entries) + 1)
		e := &pb.TrashEntry{
			Inode: n, Sequence: n, Parent: id(parent), ParentRemoved: removed[parent], Depth: int32(strings.Count(name, "/") - 1),
			Path: []byte(name), Mode: posix.TypeRegular, Replaced: mark == "replaced", Taken: taken && !removed[parent],
			BtimeNs: born, MtimeNs: born, RemovedNs: gone,
		}
		if dir {
			e.Inode, e.Mode = id(name), posix.TypeDir
		}
		w.entries = append(w.entries, e)
	})
	return w
}

// outcome has the positions of the chosen entries, from 1, and what else the plan says.
func outcome(p Plan) string {
	var words []string
	for _, e := range slices.Concat(p.Levels...) {
		words = append(words, fmt.Sprint(e.Sequence))
	}
	if p.Unconfirmed {
		words = append(words, "ask")
	}
	for _, name := range p.Withheld {
		words = append(words, "not:"+path.Base(name))
	}
	for _, e := range p.Conflicts {
		words = append(words, "taken:"+string(Name(e)))
	}
	for _, g := range p.Gaps {
		words = append(words, "gap:"+path.Base(string(g.Path)))
	}
	return strings.Join(words, " ")
}

func TestPlans(t *testing.T) {
	for _, c := range []struct {
		name, history, live string
		at                  float64
		want                string
	}{
		{"a tree", "a 0 9; sub/b 0 9; sub/ 0 9; . 0 9", "", 0, "1 3 2"},
		{"a tree that was just made", "b 0.002 0.01; a 0.001 0.0101; . 0 0.0102", "", 0, "1 2"},
		{"a stall of rm", "b 0.002 0.01; a 0.001 5; . 0 5", "", 0, "1 2"},
		{"an earlier removal", "old 0 100; a 0 200; . 0 200", "", 0, "2"},
		{"a failover during the removal", "a 0 100; b 0 130; . 0 130", "", 0, "1 2"},
		{"a temporary file", "tmp 1 2; a 3 9; . 0 9", "", 0, "2"},
		{"a build during the removal", "src 0 100; obj 101 102; . 0 102", "", 0, "1 2"},
		{"saves of an editor", "a 0 5 replaced; a 5 6 replaced; a 6 9; . 0 9", "", 0, "3"},
		{"a time", "a 0 5 replaced; a 5 8 replaced; new 8 9; a 8 9; old 0 9; . 0 9", "", 6, "2 5"},
		{"a time in a listing", "a 5.2 5.7; . 5.1 5.8", "", 5, "1"},

		{"finished transactions", "db-journal 1 1.01; db-journal 2 2.01; db 0 2.011; . 0 2.011", "", 0, "3 not:db-journal"},
		{"a journal that outlived its database", "db 0 2.1; db-journal 2 2.1; . 0 2.1", "", 0, "1 2"},
		{"the journal of a crash", "db-journal 1 1.01; db-journal 2 9; db 0 9; . 0 9", "", 0, "3 2"},
		{"the journal of a given time", "db-journal 1.1 1.3; db-journal 2 2.01; db 0 9; . 0 9", "", 1.2, "3 not:db-journal"},
		{"the log of the removal", "db-wal 1 3; db-wal 5 9; db 0 9; . 0 9", "", 2, "3 2"},
		{"a log that was closed long ago", "db-wal 1 3; db 0 900; . 0 900", "", 2, "2 not:db-wal"},
		{"a transaction during the removal", "a 0 1; db-journal 1.1 1.2; db 0 1.3; . 0 1.3", "", 0, "1 3 not:db-journal"},
		{"a diary", "travel-journal 1 1.1; a 0 1.1; . 0 1.1", "", 0, "1 2"},
		{"lock files", "x.lock 1 1.02; y.lock 1.01 1.021; a 0 3; . 0 3", "", 0, "3 not:x.lock not:y.lock"},
		{"a lock that comes and goes", "lock 1 1.1; lock 2 2.1; a 0 2.1; . 0 2.1", "", 0, "3 not:lock"},
		{"a list of versions", "Cargo.lock 1 1.1; a 0 1.1; . 0 1.1", "", 0, "1 2"},
		{"a repository", ".git/MERGE_HEAD 1 2; .git/index.lock 3 4; .git/HEAD 0 4; .git/ 0 4; . 0 4", "", 0, "4 3"},

		{"an emptied directory", "a 0 9; sub/b 0 9; sub/ 0 9", "", 0, "1 3 2"},
		{"one with hidden files", "a 0 9; Cargo.lock 0 9", ".git/HEAD 0 0; .env 0 0", 0, "1 2"},
		{"a hidden name beside those", ".busy 8 9", ".db 0 0", 0, "1 ask"},
		{"a directory with files", "a 0 9; c 0 9; e 5 6 replaced", "c 10 10; e 6 6", 0, "1 ask taken:c"},
		{"an empty directory among files", "locks/held 8 9", "locks/ 0 0; data/db 0 0", 0, "1 ask"},
		{"a live database", "db-journal 1 3; report 0 5; x.pid 0 6; db-journal 200 201", "db 0 0", 2, "2 ask not:db-journal not:x.pid"},
		{"one that went on working", "report 0 5; db-journal 200 201", "db 0 0", 0, "1 ask not:db-journal"},
		{"a new database", "db-wal 1 5; db 0 5; . 0 5", "db 6 6", 0, "not:db-wal taken:db"},
		{"a live repository", ".git/refs/x 0 5; .git/index.lock 1 5; a 0 9", ".git/refs/ 0 0; .git/HEAD 0 0; b 0 0", 2, "3 ask not:.git"},
		{"a directory that was made again", "sub/b 0 9; sub/ 0 9", "sub/ 10 10; other 0 0", 0, "2 1"},
		{"one that has been refilled", "sub/b 0 9; sub/ 0 9", "sub/c 10 10", 0, "2 1 ask"},
		{"an interrupted restore", "b 0 9", "a 0 20", 0, "1"},
		{"a repeated restore", "db-journal 1 1.1", "db 0 20", 0, "not:db-journal"},

		{"lost files", "a 0 9 lost; sub/b 0 9 lost; sub/ 0 9; . 0 9", "", 0, "1 gap:d gap:sub"},
		{"an earlier loss", "a 0 9 lost; b 0 900; . 0 900", "", 0, "1"},
		{"that loss at its time", "a 0 9 lost; b 0 900; . 0 900", "", 5, "1 gap:d"},
		{"lost journals", "db-journal 1 2 lost; db-journal 3 3.1; db 0 4; . 0 4", "", 0, "2 not:db-journal"},
		{"a loss in an emptied directory", "a 0 9 lost; b 0 9", "", 0, "1 gap:d"},
	} {
		var at time.Time
		if c.at != 0 {
			at = time.Unix(0, nanos(c.at))
		}
		w := parse(t, c.history, c.live)
		trash := New("/d", w.entries, w.gaps, at, func(dir string) (map[string]File, error) {
			if w.live[dir] == nil {
				return map[string]File{}, nil
			}
			return w.live[dir], nil
		})
		plan, others := trash.Missing(), len(w.entries)
		if root := trash.Root(); root != nil {
			plan, others = trash.Contents(root, c.live != ""), others-1
		}
		if got := outcome(plan); got != c.want || plan.Passed != others-len(slices.Concat(plan.Levels...)) {
			t.Errorf("%s: got %q with %d passed, want %q", c.name, got, plan.Passed, c.want)
		}
	}
}

func TestUnreadableDirectoryCountsAsOccupied(t *testing.T) {
	unreadable := func(string) (map[string]File, error) { return nil, fmt.Errorf("permission denied") }
	if got := outcome(New("/d", parse(t, "a 0 9", "").entries, nil, time.Time{}, unreadable).Missing()); got != "1 ask" {
		t.Errorf("got %q", got)
	}
}

func TestNeedsCountEachInodeOnce(t *testing.T) {
	entries := []Entry{
		{Inode: 5, Parent: 2, Kept: true, Mode: posix.TypeDir},
		{Inode: 6, Parent: 5, ParentRemoved: true, Kept: true, KeptBytes: 10},
		{Inode: 6, Parent: 5, ParentRemoved: true, Kept: true, KeptBytes: 10},
		{Inode: 7, Sequence: 9, Parent: 5, ParentRemoved: true},
	}
	var got []string
	for _, n := range Needs(entries, 1, false) {
		got = append(got, fmt.Sprint(n.Directory, n.Inodes, n.Bytes, n.Inode, n.Sequence))
	}
	if want := []string{"2 2 10 0 0", "2 0 0 7 9"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
