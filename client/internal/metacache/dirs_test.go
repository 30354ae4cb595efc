package metacache

import (
	"fmt"
	"testing"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// putPage delivers a page of directory 1 with one subdirectory, whose inode is its cookie.
func (f *fixture) putPage(cookie, change uint64, end bool) {
	e := fstypes.DirEntry{Name: fmt.Sprint(cookie + 10), Inode: proto.InodeID(cookie + 10), Type: posix.TypeDir, Cookie: cookie + 10}
	f.give(shared, dir(1)).PutPage(1, cookie, &pb.ReadDirReply{Change: change, End: end}, []fstypes.DirEntry{e})
}

func TestOnlyAnUnbrokenListingProvesAbsence(t *testing.T) {
	for _, test := range []struct {
		cookie, change uint64 // of the second page
		complete       bool
	}{{10, 1, true}, {10, 2, false}, {20, 1, false}} {
		run(t, func(f *fixture) {
			f.putPage(0, 1, false)
			f.putPage(test.cookie, test.change, true)
			found, known := f.Lookup(Key{1, "other"})
			page, listed := f.List(root, 1, false)
			if known != test.complete || found.Absent != test.complete || listed != test.complete || listed && len(page.Entries) != 2 {
				t.Errorf("%+v: absence known %v, listing %v", test, known, page.Entries)
			}
		})
	}
}

func TestAPageThatOverflowsTheDirectoryProvesNothing(t *testing.T) {
	run(t, func(f *fixture) {
		reply := f.give(shared, dir(1))
		for i := range maxDirEntries {
			reply.PutEntry(Key{1, fmt.Sprint("absent", i)}, 0, 1)
		}
		f.putPage(0, 1, true)
		if found, _ := f.Lookup(Key{1, "10"}); found.Absent {
			t.Error("a listed entry is reported absent")
		}
	})
}

func TestEntriesMayArriveInAnyOrder(t *testing.T) {
	run(t, func(f *fixture) {
		key := Key{1, "a"}
		f.give(shared, file(7))
		reply := f.give(shared, dir(1))
		reply.PutEntry(key, 7, 5)
		reply.PutEntry(key, 0, 4)
		if found, _ := f.Lookup(key); found.Attr.Inode != 7 {
			t.Errorf("found %+v", found)
		}
		done := f.ChangingEntries(key)
		if _, ok := f.Lookup(key); ok {
			t.Error("an entry is served while it is being removed")
		}
		done()
		if _, ok := f.Lookup(key); !ok {
			t.Error("the entry is not served afterwards")
		}
	})
}

func TestAMutationOutdatesTheListing(t *testing.T) {
	run(t, func(f *fixture) {
		f.putPage(0, 1, true)
		before := f.Dir(1)
		m := f.BeginEntryMutation(Key{1, "new"})
		_, during := f.List(root, 1, false)
		m.End(nil, nil)
		_, afterwards := f.List(root, 1, false)
		if after := f.Dir(1); !before.ListingCurrent || during || afterwards || !after.Listed || after.Version == before.Version {
			t.Errorf("before %+v, after %+v; served during %v, afterwards %v", before, after, during, afterwards)
		}
	})
}

func TestListingsAreForgotten(t *testing.T) {
	run(t, func(f *fixture) {
		if f.putPage(0, 1, true); f.Dir(10).Parent != 1 {
			t.Error("the subdirectory's parent is unknown")
		}
		if f.recall(noLease, 1); len(f.dirs.parents) > 0 || f.dirs.entries > 0 {
			t.Errorf("left over: %+v", f.dirs)
		}
	})
}

func TestAbsenceIsKnownBeyondTheLimitOfEntries(t *testing.T) {
	run(t, func(f *fixture) {
		const names = 2*maxDirEntries + 100
		f.putPage(0, 1, true)
		reply := f.give(shared, dir(1))
		for i := range names {
			reply.PutEntry(Key{1, fmt.Sprint("present", i)}, 7, uint64(10+i))
		}
		reply.PutEntry(Key{1, "late"}, 7, 5)
		absent := func(name string) bool {
			found, _ := f.Lookup(Key{1, name})
			return found.Absent
		}
		known := 0
		for i := range names {
			if absent(fmt.Sprint("present", i)) {
				t.Fatalf("entry %d is reported absent", i)
			}
			if absent(fmt.Sprint("other", i)) {
				known++
			}
		}
		if _, all := f.Entries(1, maxEntries); absent("late") || absent("10") || all || known < names*99/100 {
			t.Errorf("late absent %v, all entries known %v, %d of %d absent names known", absent("late"), all, known, names)
		}
		if f.recall(noLease, 1); f.dirs.entries != 0 {
			t.Errorf("%d entries are left", f.dirs.entries)
		}
	})
}

func TestAnEntryLastsAsLongAsTheLeaseOnItsInode(t *testing.T) {
	key, entries := Key{1, "a"}, []fstypes.DirEntry{{Name: "a", Inode: 7, Cookie: 3}}
	for name, list := range map[string]func(*fixture){
		"directory not leased": func(f *fixture) { f.give(shared, file(7)).PutPage(1, 0, &pb.ReadDirReply{Change: 1}, entries) },
		"directory recalled": func(f *fixture) {
			f.give(shared, file(7))
			f.give(shared, dir(1)).PutPage(1, 0, &pb.ReadDirReply{Change: 1, End: true}, entries)
			f.recall(noLease, 1)
		},
	} {
		run(t, func(f *fixture) {
			list(f)
			found, _ := f.Lookup(key)
			_, absenceKnown := f.Lookup(Key{1, "b"})
			f.recall(noLease, 7)
			if _, afterwards := f.Lookup(key); found.Attr.Inode != 7 || absenceKnown || afterwards || len(f.names.leases) > 0 {
				t.Errorf("%s: found %d, absence known %v, served after the recall %v", name, found.Attr.Inode, absenceKnown, afterwards)
			}
		})
	}
}

func TestTheKernelCachesOnlySubdirectoriesOfAContendedDirectory(t *testing.T) {
	run(t, func(f *fixture) {
		parent := dir(1)
		f.Admit(f.Begin(), &pb.Grants{Search: []uint64{1}}).PutAttr(&parent)
		lookUp := func(name string, attr fstypes.Attr) {
			reply := f.Admit(f.Begin(), &pb.Grants{Shared: []uint64{uint64(attr.Inode)}, Entry: true})
			reply.PutAttr(&attr)
			reply.PutEntry(Key{1, name}, attr.Inode, 0)
		}
		lookUp("dir", dir(7))
		lookUp("file", file(8))
		cached := func(name string, ino proto.InodeID) bool { return f.EntryTTL(Key{1, name}, ino) > 0 }
		if !cached("dir", 7) || cached("file", 8) || cached("other", 7) {
			t.Errorf("subdirectory %v, file %v, another name %v", cached("dir", 7), cached("file", 8), cached("other", 7))
		}
		if f.recall(noLease, 7); cached("dir", 7) {
			t.Error("the entry outlasts the lease on its inode")
		}
	})
}

func TestAnEvictedInodeIsCacheableOnceTheMasterHasRecalledIt(t *testing.T) {
	run(t, func(f *fixture) {
		for ino := range proto.InodeID(65) {
			f.give(shared, file(ino+1))
		}
		regrant := func(recalls uint64) bool {
			attr := file(1)
			f.Admit(f.Begin(), &pb.Grants{Recalls: recalls, Shared: []uint64{1}}).PutAttr(&attr)
			return f.hasAttr(1)
		}
		before := regrant(0)
		f.recall(noLease, 1)
		if inFlight := regrant(0); before || inFlight || !regrant(1) {
			t.Errorf("cached before the recall %v, from a reply that it overtook %v, afterwards %v", before, inFlight, f.hasAttr(1))
		}
	})
}

// rm and find read 100,000 entries before they work on the first. If the cache had evicted some by
// then, each of those would cost a round trip.
func TestTheDefaultLimitsHoldWhatRmListsAtOnce(t *testing.T) {
	const batch = 100_000
	if DefaultMaxLeases-DefaultMaxLeases/evictShare <= batch || maxDirEntries <= batch {
		t.Errorf("%d leases and %d entries of a directory are too few", DefaultMaxLeases, maxDirEntries)
	}
}
