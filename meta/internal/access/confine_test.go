package access

import (
	"testing"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store/storetest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Package meta tests every request against a whole master.

func TestAnInodeThatDoesNotExistYetCannotBeNamed(t *testing.T) {
	s := storetest.New(t)
	next := uint64(storetest.AddFile(t, s, "first").Inode) + 1
	who, req := &Caller{Identity: 1, Export: &pb.Export{}}, &pb.GetAttrRequest{Inode: next}
	s.Read(func(st *state.State) {
		if err := who.Confine(st, req, func(s Scope, _ any) Use { return s.Inode(&req.Inode).Reads() }); err != nil {
			t.Error(err)
		}
	})
	if made := storetest.AddFile(t, s, "second").Inode; uint64(made) != next {
		t.Fatalf("the next inode is %d, not %d", made, next)
	}
	if attr := s.Attr(proto.InodeID(req.Inode)); attr.Inode != 0 {
		t.Errorf("the request reaches %+v, which nobody has checked", attr)
	}
}

func TestARefusedRequestIsAudited(t *testing.T) {
	audited := 0
	who := From(With(t.Context(), Caller{Export: &pb.Export{}, Refused: func(string, error) { audited++ }}))
	if err := who.Confine(state.New(), &pb.BlockReportRequest{}, func(s Scope, _ any) Use { return s.Refuses() }); proto.KindOf(err) != proto.NotPermitted || audited != 1 {
		t.Errorf("got %v and %d audit records", err, audited)
	}
	if who := From(t.Context()); who.Restricted() || who.Root() != proto.RootInode {
		t.Errorf("a context without a caller gives %+v", who)
	}
}
