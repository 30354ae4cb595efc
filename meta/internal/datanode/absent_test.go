package datanode

import (
	"syscall"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestBareMountPointIsRefusedAtAKnownAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 0)
		s, old := newService(c, syscall.ECONNREFUSED), request(uuid.New(), "127.0.0.9:9421")
		ask := func(what, address, path string, want proto.Kind) {
			t.Helper()
			before := c.Store.Applied()
			_, err := s.Register(t.Context(), &pb.RegisterDataNodeRequest{Unformatted: true, Address: address, Disks: []*pb.DiskStatus{{Path: path}}})
			if proto.KindOf(err) != want || c.Store.Applied() != before {
				t.Errorf("%s: %v after %d records, want %v", what, err, c.Store.Applied()-before, want)
			}
		}
		ask("a first start", old.Address, "/srv", proto.OK)
		storetest.Apply(t, c.Store, &state.RegisterNode{Instance: uuid.MustParse(old.Instance), Address: old.Address})
		ask("only the log knows the address", old.Address, "/other", proto.Exists)
		old.Disks = []*pb.DiskStatus{{Path: "/srv"}}
		if _, err := s.Register(t.Context(), old); err != nil {
			t.Fatal(err)
		}
		ask("the same path", old.Address, "/srv", proto.Exists)
		ask("another path", old.Address, "/other", proto.OK)
		ask("another address", "127.0.0.8:9421", "/srv", proto.OK)
		ask("a free port and the same path", "127.0.0.9:0", "/srv", proto.Exists)
		ask("a free port and another path", "127.0.0.9:0", "/other", proto.OK)
		ask("a free port on another host", "127.0.0.8:0", "/srv", proto.OK)
		storetest.Apply(t, c.Store, &state.Operate{Node: 1, Move: state.Decommission, On: true})
		ask("after the decommissioning", old.Address, "/srv", proto.OK)
	})
}

func TestMovedDiskIsToldFromACopy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newService(nodetest.New(t, 0), syscall.ECONNREFUSED)
		running := request(uuid.New(), "127.0.0.9:9421")
		running.Disks = []*pb.DiskStatus{{Id: "held"}, {Id: "pulled", Failed: true}}
		if _, err := s.Register(t.Context(), running); err != nil {
			t.Fatal(err)
		}
		known, _ := s.nodeByID(1)
		for id, want := range map[string]proto.Kind{"moved": proto.Exists, "pulled": proto.Exists, "held": proto.OK, "": proto.OK} {
			if err := s.checkSplit(process{}, []*pb.DiskStatus{{Id: id}}, known); proto.KindOf(err) != want {
				t.Errorf("disk %q: %v, want %v", id, err, want)
			}
		}
	})
}

type unmounted struct{ permissive }

func (unmounted) UnmountedReason() string { return "mount the master's disk" }

func TestChunkserversWaitForTheDiskOfTheMaster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, foreign := newService(nodetest.New(t, 0), nil), request(uuid.New(), "127.0.0.9:9421")
		s.cfg.Freshness, foreign.Cluster = unmounted{}, uuid.NewString()
		for _, req := range []*pb.RegisterDataNodeRequest{foreign, {Unformatted: true, Address: "127.0.0.8:9421"}} {
			if _, err := s.Register(t.Context(), req); proto.KindOf(err) != proto.Unavailable {
				t.Errorf("%v: %v", req, err)
			}
		}
	})
}
