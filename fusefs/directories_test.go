package fusefs

import (
	"fmt"
	"slices"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

func (f *fixture) opendir() uint64 {
	var out fuse.OpenOut
	f.want("opendir", f.OpenDir(nil, &fuse.OpenIn{InHeader: header(1)}, &out), 0)
	return out.Fh
}

// list reads a directory to its end in answers of some size.
func (f *fixture) list(fh, offset uint64, size int) (names []string, offsets []uint64) {
	f.t.Helper()
	for {
		entries, _ := f.answer(fh, offset, size)
		if len(entries) == 0 {
			return names, offsets
		}
		for _, e := range entries {
			names, offsets, offset = append(names, e.Name), append(offsets, e.Off), e.Off
		}
	}
}

// answer makes one request for entries.
func (f *fixture) answer(fh, offset uint64, size int) ([]fuse.DirEntry, []fuse.EntryOut) {
	f.t.Helper()
	list := fuse.NewDirEntryList(make([]byte, size), offset)
	f.want("readdirplus", f.ReadDirPlus(nil, &fuse.ReadIn{Fh: fh, Offset: offset, Size: uint32(size)}, list), 0)
	entries, outs, err := fuse.ParseDirLookupEntries(list.Bytes())
	if err != nil {
		f.t.Fatal(err)
	}
	return entries, outs
}

// look looks a name up in the root.
func (f *fixture) look(name string) {
	f.t.Helper()
	h := header(1)
	f.want("lookup", f.Lookup(nil, &h, name, &fuse.EntryOut{}), 0)
}

func (f *fixture) fill(n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf("name-%03d", i))
		f.create(names[i], unix.O_RDWR)
	}
	return names
}

// A directory that is open is listed by whoever opened it, whatever its mode has become.
func TestAnOpenDirectoryStaysOpen(t *testing.T) {
	f := newFixture(t)
	f.fill(3)
	var out fuse.OpenOut
	in := &fuse.OpenIn{InHeader: header(1)}
	in.Uid = 1000
	f.want("opendir", f.OpenDir(nil, in, &out), 0)
	if names, _ := f.list(out.Fh, 0, 4096); len(names) != 5 || f.m.lastCred.UID != 0 {
		t.Errorf("%q, listed by user %d", names, f.m.lastCred.UID)
	}
}

func TestReadDirAcrossPages(t *testing.T) {
	f := newFixture(t)
	f.m.page = 7
	want := append([]string{".", ".."}, f.fill(50)...)
	for _, size := range []int{200, 400, 1000, 4096, 1 << 16} {
		fh := f.opendir()
		for range 2 { // the second time after rewinddir
			if got, _ := f.list(fh, 0, size); !slices.Equal(got, want) {
				t.Errorf("answers of %d bytes: %q", size, got)
			}
		}
		f.ReleaseDir(&fuse.ReleaseIn{Fh: fh})
	}
	if len(f.dirs.open) != 0 || f.m.openDirs != 0 {
		t.Errorf("%d handles are left, %d directories open", len(f.dirs.open), f.m.openDirs)
	}
}

func TestSeekDirToAnyOffset(t *testing.T) {
	f := newFixture(t)
	f.m.page = 5
	f.fill(30)
	fh := f.opendir()
	names, offsets := f.list(fh, 0, 800)
	for i, at := range []int{20, 3, 0, 1, 31, 12, 11, 10} { // back and forth, in an old handle and in a new one
		if i%2 == 0 {
			fh = f.opendir()
		}
		if got, _ := f.list(fh, offsets[at], 600); !slices.Equal(got, names[at+1:]) {
			t.Errorf("behind %s: %q", names[at], got)
		}
	}
}

func TestReadDirWhileEntriesComeAndGo(t *testing.T) {
	f := newFixture(t)
	f.m.page = 4
	names := f.fill(20)
	fh := f.opendir()
	_, offsets := f.list(fh, 0, 400)
	h := header(1)
	for i := range 12 { // L17: the place is kept though the entry at it is gone
		f.want("unlink", f.Unlink(nil, &h, names[i]), 0)
	}
	if got, _ := f.list(f.opendir(), offsets[2+5], 400); !slices.Equal(got, names[12:]) {
		t.Errorf("behind an entry that is gone: %q", got)
	}
	f.create("new", unix.O_RDWR)
	if got, _ := f.list(fh, 0, 4096); !slices.Equal(got, append([]string{".", ".."}, append(slices.Clone(names[12:]), "new")...)) {
		t.Errorf("after rewinddir: %q", got)
	}
}

func TestAPageServesManyRequests(t *testing.T) {
	f := newFixture(t)
	f.fill(90)
	f.m.pages = 0
	f.list(f.opendir(), 0, 1000)
	if f.m.pages != 1 {
		t.Errorf("%d pages were asked for, 1 holds all", f.m.pages)
	}
}

func TestReadDirPlusCountsNoLookupOfDots(t *testing.T) {
	f := newFixture(t)
	f.fill(1)
	entries, outs := f.answer(f.opendir(), 0, 4096)
	if len(entries) != 3 || outs[0].NodeId != 0 || outs[1].NodeId != 0 || outs[2].NodeId != entries[2].Ino || outs[2].Mode != unix.S_IFREG|0o644 {
		t.Errorf("%v %+v", entries, outs)
	}
}

func TestOpenDirectoriesKeepFewPages(t *testing.T) {
	f := newFixture(t)
	f.dirPages = newDirPages(40 << 10)
	want := append([]string{".", ".."}, f.fill(50)...)
	var handles []uint64
	var begun []fuse.DirEntry
	for range 20 {
		handles = append(handles, f.opendir())
		begun, _ = f.answer(handles[len(handles)-1], 0, 1000)
	}
	if kept := f.dirPages.pages.Len(); kept == 0 || kept > 4 || f.dirPages.bytes > 40<<10 {
		t.Errorf("%d pages are kept in %d bytes", kept, f.dirPages.bytes)
	}
	for _, fh := range handles {
		if got, _ := f.list(fh, begun[len(begun)-1].Off, 1000); !slices.Equal(got, want[len(begun):]) {
			t.Errorf("the listing went on with %q", got)
		}
		f.ReleaseDir(&fuse.ReleaseIn{Fh: fh})
	}
	if f.dirPages.bytes != 0 {
		t.Errorf("%d bytes are left", f.dirPages.bytes)
	}
}
