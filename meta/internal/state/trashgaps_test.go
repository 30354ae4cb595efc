package state

import (
	"bytes"
	"encoding/hex"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func (f *fixture) trashGaps(cred Cred) string {
	sn := f.State.Snapshot()
	defer sn.Release()
	var gaps []string
	sn.TrashGaps(TrashQuery{Top: top, Cred: cred}, func(g TrashGap) bool {
		gaps = append(gaps, fmt.Sprint("/", g.Path, ":", g.Names, map[bool]string{true: " forbidden"}[g.Forbidden]))
		return true
	})
	return strings.Join(gaps, ", ")
}

func (f *fixture) trashPaths(cred Cred, name string) string {
	var paths []string
	for _, e := range f.listTrash(cred, name) {
		paths = append(paths, e.Path)
	}
	return strings.Join(paths, " ")
}

func (f *fixture) expireTrash(after time.Duration) {
	f.reapOrphans()
	now := time.Unix(f.now.Sec, 0).Add(after)
	for due := f.DueTrash(now); len(due) > 0; due = f.DueTrash(now) {
		f.ok(&DropTrash{Entries: due})
	}
	f.State = reload(f.t, f.State)
}

// withGaps has lost three names of the removed directory d.
func withGaps(t *testing.T) *fixture {
	f := newTrashFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 12})
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour, Max: testChunk}})
	dir := f.make(alice, top, "d", typeDir|0o755)
	f.make(alice, dir, "earlier", typeFile)
	f.make(alice, dir, "purged", typeFile)
	large, off := f.make(alice, dir, "large", typeFile), f.make(root, dir, "off", typeDir)
	f.addChunk(large)
	f.addChunk(large)
	f.ok(&MakeVolume{Directory: off})
	f.ok(&SetTrash{Volume: f.attr(off).Volume})
	f.make(root, f.make(root, dir, "roots", typeDir|0o700), "secret", typeFile)

	f.ok(&DropTrash{Entries: []TrashID{f.trashName(root, dir, "earlier")}})
	f.now.Sec += 600
	f.ok(&DropTrash{Entries: []TrashID{f.trashName(root, dir, "purged")}})
	f.trashName(root, f.lookup(dir, "roots"), "secret")
	for _, name := range []string{"large", "off", "roots"} {
		f.trashName(root, dir, name)
	}
	f.trashName(root, top, "d")
	f.reapOrphans()
	return f
}

func TestTrashRemembersWhatItLacks(t *testing.T) {
	f := withGaps(t)
	f.State = reload(t, f.State)
	for want, cred := range map[string]Cred{"/d:3": root, "/d:3, /d/roots:1 forbidden": alice} {
		if got := f.trashGaps(cred); got != want {
			t.Errorf("user %d sees the gaps %q, want %q", cred.UID, got, want)
		}
	}
	if f.expireTrash(2 * time.Hour); f.trashGaps(root) != "/:1" {
		t.Errorf("after all has expired, the gaps are %q", f.trashGaps(root))
	}
}

func TestTrashGapFormat(t *testing.T) {
	image, text := checkpointOf(t, withGaps(t).State), ""
	eachBlock(image, func(head, payload []byte) {
		if head[0] == sectionTrashGaps {
			text += fmt.Sprintf("section %d %s\n", head[0], hex.EncodeToString(payload))
		}
	})
	golden(t, "testdata/trashgaps.golden", []byte(text))
	for i := len(image) - 3*trashGapSize; i < len(image); i++ { // the section is the last
		bad := bytes.Clone(image)
		bad[i] ^= 1 << (i % 8)
		reseal(bad)
		tryImage(t, bad)
	}
}

// removeNested makes and removes a/b/v/f, of which the volume v keeps removed files for a day.
func removeNested(t *testing.T, level proto.FeatureLevel, outer time.Duration) (f *fixture, ids []TrashID) {
	f = newTrashFixture(t)
	f.ok(&RaiseFeatureLevel{Level: level})
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: outer}})
	names, dirs := []string{"a", "b", "v", "f"}, []proto.InodeID{top}
	for i, name := range names[:3] {
		dirs = append(dirs, f.make(alice, dirs[i], name, typeDir|0o755))
	}
	f.ok(&MakeVolume{Directory: dirs[1]})
	f.ok(&MakeVolume{Directory: dirs[3]})
	f.ok(&SetTrash{f.attr(dirs[3]).Volume, TrashSetting{Keep: 24 * time.Hour}})
	f.addChunk(f.make(alice, dirs[3], "f", typeFile))
	for i, name := range slices.Backward(names) {
		ids = append(ids, f.trashName(alice, dirs[i], name))
	}
	return f, ids
}

func TestTrashOutlivesTheParentsOfItsVolume(t *testing.T) {
	for level, outer := range map[proto.FeatureLevel]time.Duration{10: time.Hour, 12: 0} {
		f, ids := removeNested(t, level, outer)
		f.ok(&DropTrash{Entries: f.DroppableTrash(ids[1:])})
		if f.expireTrash(2 * time.Hour); f.trashPaths(alice, "a/b/v") != "a/b/v/f a/b/v a/b a" {
			t.Errorf("level %d: the trash has %q", level, f.trashPaths(alice, "a/b/v"))
		}
		if f.expireTrash(25 * time.Hour); f.Stats().Orphans != 0 {
			t.Errorf("level %d: after all has expired: %+v", level, f.Stats())
		}
	}
}

func TestStrandedTrashCanBeReached(t *testing.T) {
	f, ids := removeNested(t, 10, 0)
	f.expireTrash(0)
	dir := fmt.Sprint("lost+found-", uint64(ids[2].Inode))
	if got, want := f.trashPaths(alice, dir), dir+"/v/f "+dir+"/v"; got != want || f.trashPaths(bob, "/") != "" {
		t.Fatalf("the owner sees %q, want %q; another user sees %q", got, want, f.trashPaths(bob, "/"))
	}
	restore := &Untrash{Header: f.header(alice), Entry: ids[1], Parent: top, Name: []byte("v")}
	f.want(proto.NotFound, restore) // as in a master of 0.3.0
	f.ok(&RaiseFeatureLevel{Level: 12})
	f.want(proto.NotFound, &Untrash{Header: f.header(bob), Entry: ids[1], Parent: top, Name: []byte("v")})
	f.ok(restore)
	f.ok(&Untrash{Header: f.header(alice), Entry: ids[0], Parent: ids[1].Inode, Name: []byte("f"), Refill: true})
	reload(t, f.State)
}

// agesByTimestamp dates all trash entries by their timestamps, which the master does not trust.
func agesByTimestamp(now time.Time) Ages {
	return Ages{Now: timeFrom(now), trash: ageMarks{{math.MaxUint64, timeFrom(now), true}}}
}

// DueTrash returns the entries that have expired or exceed a limit.
func (a Ages) DueTrash(s *State) []TrashID {
	if ids := TrashOf(s).Expired(a); len(ids) > 0 {
		return ids
	}
	frozen := s.Snapshot()
	defer frozen.Release()
	over, ids := PlanOverflow(frozen)
	if over != TrashOf(s).Overflow() {
		panic("a frozen copy has another overflow")
	}
	return ids
}

func (s *State) DueTrash(now time.Time) []TrashID { return agesByTimestamp(now).DueTrash(s) }
