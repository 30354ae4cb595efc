package state

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// trashFiles has a user create and remove files of one chunk each.
func (f *fixture) trashFiles(user Cred, dir proto.InodeID, count int) (ids []TrashID) {
	for range count {
		f.ok(f.commitOf(f.make(user, dir, "file", typeFile|0o644), 0, testChunk))
		ids = append(ids, f.trashName(user, dir, "file"))
	}
	f.reapOrphans()
	return ids
}

func TestTheUserWhoKeepsTheMostGivesWay(t *testing.T) {
	const hour = time.Hour
	for name, plan := range map[string]func(f *fixture, files uint64) []TrashID{
		"--max": func(f *fixture, files uint64) []TrashID {
			setting := TrashSetting{Keep: hour, Max: (7 - files) * testChunk}
			frozen := f.Snapshot()
			defer frozen.Release()
			if names, bytes := frozen.TrashLoss(top, setting, Ages{}, 0); names != files || bytes != files*testChunk {
				f.t.Errorf("the preview has %d names and %d bytes", names, bytes)
			}
			f.ok(&SetTrash{TrashSetting: setting})
			return Ages{}.DueTrash(f.State)
		},
		"too many entries": func(f *fixture, files uint64) []TrashID {
			frozen := f.Snapshot()
			defer frozen.Release()
			return planOverflow(frozen, Overflow{Entries: files})
		},
		"a total": func(f *fixture, files uint64) []TrashID {
			return f.planEviction(Eviction{Need: files * testChunk, Take: files * testChunk})
		},
		"a full cluster": func(f *fixture, files uint64) []TrashID {
			return f.planEviction(Eviction{Need: 1, Take: files * testChunk, Gain: storedOn(1)})
		},
	} {
		for _, files := range []uint64{1, 3, 6} {
			t.Run(fmt.Sprint(name, "/", files), func(t *testing.T) {
				f := atLevel13(t)
				f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: hour}})
				dir := f.make(root, top, "homes", typeDir|0o777)
				a, b := f.trashFiles(alice, dir, 2), f.trashFiles(bob, dir, 5)
				want := []TrashID{b[0], b[1], b[2], a[0], b[3], a[1]}[:files]
				if got := plan(f, files); !slices.Equal(got, want) {
					t.Errorf("%v go, want %v", got, want)
				}
			})
		}
	}
}

func TestHardLinksDoNotAddToAUsersShare(t *testing.T) {
	f := atLevel13(t)
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour, Max: 2 * testChunk}})
	dir := f.make(root, top, "homes", typeDir|0o777)
	file := f.make(alice, dir, "file", typeFile|0o644)
	f.ok(f.commitOf(file, 0, testChunk))
	for range 3 {
		f.ok(&Link{Header: f.header(alice), Inode: file, Parent: dir, Name: []byte("link")})
		f.trashName(alice, dir, "link")
	}
	f.trashName(alice, dir, "file")
	if b, got := f.trashFiles(bob, dir, 2), (Ages{}).DueTrash(f.State); !slices.Equal(got, b[:1]) {
		t.Errorf("%v go, want %v", got, b[:1])
	}
}

func TestTheSizeOfDroppedTrashIncludesAttributes(t *testing.T) {
	f := atLevel13(t)
	f.ok(&SetTrash{TrashSetting: TrashSetting{Keep: time.Hour}})
	f.ok(&SetXattr{Header: f.header(root), Inode: f.make(root, top, "file", typeFile), Name: []byte("user.x"), Value: make([]byte, 994)})
	id := f.trashName(root, top, "file")
	f.reapOrphans()
	if got := TrashOf(f.State).Sizes([]TrashID{id})["/"]; got != 1000 {
		t.Errorf("it has %d bytes", got)
	}
}
