package meta

import (
	"fmt"
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// grows has a file of 100 bytes go on growing, whose replicas have so many; -1: the chunkserver is gone; 0: it
// has lost what it had.
func (one *client) grows(name string, lengths ...int) *pb.CreateReply {
	one.c.t.Helper()
	f := one.file(name)
	one.write(f)
	must[state.Result](one.c.t)(one.c.master.store.Propose(&state.Commit{Inode: proto.InodeID(f.Attr.Inode), Growing: true}))
	for i, length := range lengths {
		if n := one.c.nodes[i]; length < 0 {
			n.kill()
		} else if length > 0 {
			n.hold(&pb.ReplicaState{Chunk: f.Chunk.Chunk, Version: 1, Length: uint64(length)}, false)
		}
	}
	return f
}

func (one *client) sizeOf(f *pb.CreateReply) uint64 {
	one.c.t.Helper()
	return must[*pb.AttrReply](one.c.t)(one.api().GetAttr(one.c.t.Context(), &pb.GetAttrRequest{Caller: one.asks(), Inode: f.Attr.Inode})).Attr.Size
}

// listedSize is the size with which the first file of the root is listed, if it is.
func (one *client) listedSize() (size uint64, known bool) {
	one.c.t.Helper()
	reply := must[*pb.ReadDirReply](one.c.t)(one.api().ReadDir(one.c.t.Context(), &pb.ReadDirRequest{Caller: one.asks(), Inode: 1, Attrs: true}))
	entries, err := listing.Read(reply.Entries)
	var entry listing.Entry
	if err != nil || !entries.Next(&entry) {
		one.c.t.Fatal("nothing is listed", err)
	}
	return entry.Attr.GetSize(), entry.Attr != nil
}

// Who had a file to itself, and let it grow without a word, has died: before anybody is told of the file,
// its replicas say where it ends. G1, G3
func TestEndOfAGrowingFile(t *testing.T) {
	for _, test := range []struct {
		lengths []int
		restart bool // of the master
		want    uint64
	}{
		{lengths: []int{250, 250, 250}, want: 250},
		{lengths: []int{250, 250, 250}, restart: true, want: 250},
		{lengths: []int{300, 250, 260}, want: 300}, // the others are made equal to the first
		{lengths: []int{250, 260, -1}, want: 250},
		{lengths: []int{-1, -1, 250}, want: 250}, // there are too few to write to
		{lengths: []int{50, 50, 50}, want: 100},
		{lengths: []int{0, 0, 0}, restart: true, want: 100},
	} {
		t.Run(fmt.Sprint(test.lengths, test.restart), func(t *testing.T) {
			inCluster(t, 3, Config{LeaseTime: 10 * time.Second}, func(c *cluster) {
				one := c.connect(&pb.Hello{Leases: true})
				f := one.grows("f", test.lengths...)
				one.vanish()
				if test.restart {
					c.crash(1)
				}
				time.Sleep(2 * time.Minute)
				other := c.connect(&pb.Hello{})
				defer other.vanish()
				if got := other.sizeOf(f); got != test.want {
					t.Errorf("%d bytes, want %d", got, test.want)
				}
				var growing bool
				c.master.store.Read(func(st *state.State) { _, growing = st.Growing(proto.InodeID(f.Attr.Inode)) })
				if growing {
					t.Error("the end is still to be found")
				}
				if size, known := other.listedSize(); !known || size != test.want {
					t.Errorf("listed with %d bytes, %v", size, known)
				}
			})
		})
	}
}

// Those who may know where a file ends are away, and come back. G1
func TestEndOfAGrowingFileWithoutReplicas(t *testing.T) {
	inCluster(t, 3, Config{LeaseTime: 10 * time.Second}, func(c *cluster) {
		one, other := c.connect(&pb.Hello{Leases: true}), c.connect(&pb.Hello{Leases: true})
		f := one.grows("f", 250, 250, 250)
		one.vanish()
		for _, n := range c.nodes {
			n.kill()
		}
		time.Sleep(time.Minute)
		acquire := func() (*pb.AcquireReply, error) {
			return other.api().Acquire(c.t.Context(), &pb.AcquireRequest{Caller: other.asks(), Inode: f.Attr.Inode, Mode: pb.LeaseMode_LEASE_EXCLUSIVE})
		}
		if got := other.sizeOf(f); got != 100 {
			t.Errorf("%d bytes, where 100 are known of", got)
		}
		if _, err := acquire(); proto.KindOf(proto.FromStatus(err)) != proto.Unavailable {
			t.Errorf("who wants to write got %v", err)
		}
		for _, n := range c.nodes {
			n.start()
		}
		time.Sleep(time.Minute)
		if reply := must[*pb.AcquireReply](t)(acquire()); reply.Attr.Size != 250 || len(reply.Grants.GetExclusive()) != 1 {
			t.Errorf("who wants to write got %v", reply)
		}
		other.vanish()
	})
}

// A listing does not tell what is not known, and does not wait for it.
func TestAGrowingFileIsListedWithoutItsSize(t *testing.T) {
	inCluster(t, 3, Config{LeaseTime: 10 * time.Second}, func(c *cluster) {
		one := c.connect(&pb.Hello{Leases: true})
		one.grows("f", 250, 250, 250)
		one.vanish()
		time.Sleep(2 * time.Minute)
		other := c.connect(&pb.Hello{})
		defer other.vanish()
		if size, known := other.listedSize(); known {
			t.Errorf("listed with %d bytes", size)
		}
	})
}
