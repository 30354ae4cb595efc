package fusefs

import (
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/proto"
)

// movedTree has the directories from, to and from/d; the kernel knows them all.
func movedTree(t *testing.T) (f *fixture, from, to, d uint64) {
	f = newFixture(t)
	mkdir := func(parent uint64, name string) uint64 {
		var out fuse.EntryOut
		f.want("mkdir "+name, f.Mkdir(nil, &fuse.MkdirIn{InHeader: header(parent), Mode: 0o755}, name, &out), 0)
		return out.NodeId
	}
	from, to = mkdir(1, "from"), mkdir(1, "to")
	return f, from, to, mkdir(from, "d")
}

// move renames as another mount does: the kernel does not hear of it.
func (f *fixture) move(from uint64, name string, to uint64, newName string) {
	f.t.Helper()
	_, err := f.m.Rename(f.t.Context(), client.Cred{}, proto.InodeID(from), name, proto.InodeID(to), newName, 0)
	noError(f.t, err)
}

func (f *fixture) find(parent uint64, name string) {
	f.t.Helper()
	var out fuse.EntryOut
	in := header(parent)
	status := f.Lookup(nil, &in, name, &out)
	if status == fuse.Status(unix.ESTALE) { // the kernel walks the path again
		f.GetAttr(nil, &fuse.GetAttrIn{InHeader: in}, &fuse.AttrOut{})
		status = f.Lookup(nil, &in, name, &out)
	}
	f.want("lookup "+name, status, 0)
}

// The kernel is told to forget where a directory was when it first looks it up at its new place.
func TestTheOldPlaceOfAMovedDirectoryIsForgotten(t *testing.T) {
	for _, test := range []struct {
		name   string
		change func(f *fixture, from, to uint64)
		in     string // where it is found then
		want   []string
	}{
		{"it stays", func(*fixture, uint64, uint64) {}, "from/d", nil},
		{"to another directory", func(f *fixture, from, to uint64) { f.move(from, "d", to, "e") }, "to/e", []string{"from/d"}},
		{"within its directory", func(f *fixture, from, _ uint64) { f.move(from, "d", from, "e") }, "from/e", nil},
		{"something else has its place", func(f *fixture, from, to uint64) {
			f.move(from, "d", to, "e")
			_, err := f.m.Mkdir(f.t.Context(), client.Cred{}, proto.InodeID(from), "d", 0o755)
			noError(f.t, err)
		}, "to/e", []string{"from/d"}},
		{"something that the kernel knows has its place", func(f *fixture, from, to uint64) {
			f.move(from, "d", to, "e")
			_, err := f.m.Mkdir(f.t.Context(), client.Cred{}, proto.InodeID(from), "d", 0o755)
			noError(f.t, err)
			f.find(from, "d")
			f.kernel.usesAll = true
		}, "to/e", nil},
		{"something that the kernel knows elsewhere has its place", func(f *fixture, from, to uint64) {
			f.want("mkdir", f.Mkdir(nil, &fuse.MkdirIn{InHeader: header(from), Mode: 0o755}, "x", &fuse.EntryOut{}), 0)
			f.move(from, "d", to, "e")
			f.move(from, "x", from, "d")
			f.kernel.usesAll = true
		}, "to/e", []string{"from/d"}},
	} {
		t.Run(test.name, func(t *testing.T) {
			f, from, to, d := movedTree(t)
			f.kernel.used = d
			names := map[uint64]string{from: "from", to: "to"}
			test.change(f, from, to)
			dir, name, _ := strings.Cut(test.in, "/")
			f.find(map[string]uint64{"from": from, "to": to}[dir], name)
			var got []string
			for _, e := range f.kernel.forgotten {
				got = append(got, names[uint64(e.Dir)]+"/"+e.Name)
			}
			if !slices.Equal(got, test.want) {
				t.Errorf("the kernel was to forget %q, want %q", got, test.want)
			}
		})
	}
}

// While somebody uses a directory that was moved, the kernel is answered when no rename is under way.
func TestAMovedDirectoryWaitsForARename(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, from, to, d := movedTree(t)
		f.kernel.used = d
		f.move(from, "d", to, "d")
		rename := f.begin(nil, new(header(from)))
		defer rename.end()
		ended := f.caches.BeginRename(&rename.req, f.entry(from, "x"), f.entry(to, "x"))
		const takes = 300 * time.Millisecond
		time.AfterFunc(takes, ended)
		began := time.Now()
		f.find(to, "d")
		if waited := time.Since(began); waited < takes || waited > 2*takes {
			t.Errorf("it was answered after %v, and the rename took %v", waited, takes)
		}
		began = time.Now()
		f.find(to, "d")
		if waited := time.Since(began); waited > 0 {
			t.Errorf("without a rename it was answered after %v", waited)
		}
	})
}

func TestMountsBeneathAreSeen(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root, to mount a tmpfs")
	}
	s := serving(t, "")
	noError(t, unix.Mkdir(s.join("dir"), 0o755))
	if mountpoint.CarriesMounts(s.path) {
		t.Error("nothing is mounted there yet")
	}
	noError(t, unix.Mount("beneath", s.join("dir"), "tmpfs", 0, ""))
	defer func() { noError(t, unix.Unmount(s.join("dir"), unix.MNT_DETACH)) }()
	if !mountpoint.CarriesMounts(s.path) {
		t.Error("a tmpfs was mounted there")
	}
}
