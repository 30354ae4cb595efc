package undelete

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto/pb"
)

var epoch = time.Unix(1_000_000, 0)

// history parses removals in a directory "d", oldest first, as "NAME BORN REMOVED [MARK]" with times in
// seconds. "." is d itself, and "sub/" a directory in it.
func history(t *testing.T, lines string) (entries []Entry) {
	const d, sub = 1000, 1001
	for i, line := range strings.Split(lines, ";") {
		var name, mark string
		var born, removed float64
		if n, _ := fmt.Sscan(line, &name, &born, &removed, &mark); n < 3 {
			t.Fatalf("cannot parse %q", line)
		}
		e := &pb.TrashEntry{
			Inode: uint64(i + 1), Sequence: uint64(i + 1), Parent: d, ParentRemoved: strings.Contains(lines, "; . "), Depth: 1,
			Path: []byte("d/" + strings.TrimSuffix(name, "/")), Mode: posix.TypeRegular, Replaced: mark == "replaced", Taken: mark == "taken",
			BtimeNs: epoch.UnixNano() + int64(born*1e9), RemovedNs: epoch.UnixNano() + int64(removed*1e9),
		}
		switch {
		case name == ".":
			e.Inode, e.Parent, e.ParentRemoved, e.Depth, e.Mode = d, 1, false, 0, posix.TypeDir
		case name == "sub/":
			e.Inode, e.Mode = sub, posix.TypeDir
		case strings.HasPrefix(name, "sub/"):
			e.Parent, e.ParentRemoved, e.Depth = sub, true, 2
		}
		entries = append(entries, e)
	}
	return entries
}

func TestChoice(t *testing.T) {
	for _, c := range []struct {
		name, history string
		at            float64
		want          []uint64 // positions in the history, from 1
	}{
		{"a tree", "a 0 9; sub/b 0 9; sub/ 0 9; . 0 9", 0, []uint64{1, 3, 2}},
		{"a tree that was just made", "b 0.002 0.01; a 0.001 0.0101; . 0 0.0102", 0, []uint64{1, 2}},
		{"a stall of rm", "b 0.002 0.01; a 0.001 0.5; . 0 0.5", 0, []uint64{1, 2}},
		{"an earlier removal", "old 0 100; a 0 200; . 0 200", 0, []uint64{2}},
		{"a failover during the removal", "a 0 100; b 0 130; . 0 130", 0, []uint64{1, 2}},
		{"journals", "j 1 1.01; j 2 2.01; db 0 2.5; . 0 2.5", 0, []uint64{3}},
		{"lock files", "x.lock 1 1.02; y.lock 1.01 1.021; a 0 3; . 0 3", 0, []uint64{3}},
		{"the journal of a crash", "j 1 1.01; j 2 9; db 0 9; . 0 9", 0, []uint64{2, 3}},
		{"a build during the removal", "src 0 100; obj 101 102; . 0 102", 0, []uint64{1, 2}},
		{"saves of an editor", "a 0 5 replaced; a 5 6 replaced; a 6 9; . 0 9", 0, []uint64{3}},
		{"a time", "a 0 5 replaced; a 5 8 replaced; new 8 9; a 8 9; old 0 9; . 0 9", 6, []uint64{2, 5}},
		{"a time in a listing", "a 5.2 5.7; . 5.1 5.8", 5, []uint64{1}},
		{"a directory that exists", "a 0 9; sub/b 0 9; sub/ 0 9; c 0 9 taken; e 500 600 replaced", 0, []uint64{1, 3, 2}},
		{"a directory that was made again", "sub/b 0 9; sub/ 0 9 taken", 0, []uint64{2, 1}},
		{"one that has been refilled", "a 0 9; sub/ 0 900 taken", 0, []uint64{1}},
	} {
		var at time.Time
		if c.at != 0 {
			at = epoch.Add(time.Duration(c.at * 1e9))
		}
		entries := history(t, c.history)
		trash := New(entries, at)
		plan, others := trash.Missing(), len(entries)
		if root := trash.Root(); root != nil {
			plan, others = trash.Contents(root), others-1
		}
		var got []uint64
		for _, e := range slices.Concat(plan.Levels...) {
			got = append(got, e.Sequence)
		}
		if !slices.Equal(got, c.want) || plan.Passed != others-len(got) {
			t.Errorf("%s: restores %v and passes %d, want %v", c.name, got, plan.Passed, c.want)
		}
	}
}
