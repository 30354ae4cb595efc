package coherence

import (
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// find returns the node and the link count in the reply to a lookup.
func (f *fixture) find(thread uint32, name string, attr client.Attr) (node uint64, links uint32) {
	r, at := f.request(thread), backend.Entry{Dir: proto.RootInode, Name: name}
	if node = f.CheckLookup(r, at, &attr); node == 0 {
		f.ReplyEntry(r, FromLookup, at, &attr)
		node = f.NodeIn(r, attr.Inode)
	}
	return node, attr.Nlink
}

// remove answers a removal, whose caller then holds the directory's lock until it has applied that.
func (f *fixture) remove(name string) (apply func()) {
	const opUnlink = 10
	apply = f.lockDirectory()
	r := f.Begin(f.t.Context(), &fuse.InHeader{Opcode: opUnlink, Unique: 100, NodeId: fuse.FUSE_ROOT_ID, Caller: fuse.Caller{Pid: 7}})
	defer r.End()
	f.BeginRemoval(&r, Place{fuse.FUSE_ROOT_ID, name})(nil)
	return apply
}

func (*fakeFile) EntryTTL(proto.InodeID, string, proto.InodeID) time.Duration { return 0 }

// link(2) of the remaining name would fail with ENOENT. G4
func TestTheKernelDoesNotCountARemovalTwice(t *testing.T) {
	withMovedFile(t, func(f *fixture) {
		f.file.attr.Nlink = 2
		f.find(7, "a", f.file.attr)
		apply := f.remove("a")
		f.file.attr.Nlink = 1
		if _, links := f.find(8, "b", f.file.attr); links != 2 {
			t.Errorf("before the kernel subtracts one, it gets %d links", links)
		}
		apply()
		f.stat()
		if node, links := f.find(8, "b", f.file.attr); node != f.id || links != 1 {
			t.Errorf("afterwards it gets node %#x with %d links", node, links)
		}
	})
}

func TestAFileThatWasLinkedBeforeItsRemovalCanBeLinked(t *testing.T) { // G4
	withMovedFile(t, func(f *fixture) {
		f.find(7, "a", f.file.attr)
		defer f.remove("a")()
		decoy, _ := f.find(8, "b", f.file.attr)
		if !isDecoy(decoy) {
			t.Error("link(2) gets the inode that is about to have no links")
		}
		f.open(8, decoy)
		if node, _ := f.find(8, "b", f.file.attr); node != f.id {
			t.Error("a restarted call gets a second decoy")
		}
	})
}

// The caller has not locked the file, whose size the reply would set beside its writes. G1
func TestLinkOfADecoyGivesADecoy(t *testing.T) {
	withMovedFile(t, func(f *fixture) {
		at := backend.Entry{Dir: proto.RootInode, Name: "c"}
		f.lookUp(7, "a", false)
		if node := f.LinkDecoy(f.request(7), f.lookUp(7, "b", false), at, &f.file.attr); node == 0 || !isDecoy(node) || f.RealInode(node) != f.file.attr.Inode {
			t.Errorf("the reply has node %#x", node)
		}
		if node := f.LinkDecoy(f.request(7), f.id, at, &f.file.attr); node != 0 {
			t.Errorf("a link of the file itself gets node %#x", node)
		}
	})
}

// Another mount exchanges two directories after the kernel has looked one up for rmdir. G4
func TestADirectoryThatTheKernelTakesForRemovedGetsAnAlias(t *testing.T) {
	withMovedFile(t, func(f *fixture) {
		f.carriesMounts, f.dropEntries = func() bool { return true }, func(proto.InodeID) {}
		dir := client.Attr{Inode: 9, Mode: unix.S_IFDIR, Nlink: 2}
		f.find(7, "a", dir)
		f.remove("a")()
		if node, _ := f.find(8, "b", dir); !isAlias(node) || f.Inode(node) != dir.Inode {
			t.Errorf("it gets node %#x", node)
		}
	})
}
