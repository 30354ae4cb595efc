package wire

import (
	"testing"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestTimeChanges(t *testing.T) {
	now := state.Time{Sec: 100}
	for _, c := range []struct {
		change *pb.TimeChange
		kind   proto.Kind
		set    state.AttrMask
		mtime  state.Time // of a commit
	}{
		{nil, proto.OK, 0, now},
		{&pb.TimeChange{Now: true, Nsec: 2e9}, proto.OK, state.SetMtimeNow, now},
		{&pb.TimeChange{Sec: 5, Nsec: 6}, proto.OK, state.SetMtime, state.Time{Sec: 5, Nsec: 6}},
		{&pb.TimeChange{Nsec: 1e9}, proto.Invalid, 0, state.Time{}},
	} {
		var set state.SetAttr
		if kind := FillSetAttr(&set, &pb.SetAttrRequest{Mtime: c.change}); kind != c.kind || set.Set != c.set {
			t.Errorf("set %v: %v, mask %#x", c.change, kind, set.Set)
		}
		commit := state.Commit{Header: state.Header{Now: now}}
		if kind := FillCommit(&commit, nil, c.change); kind != c.kind || commit.Mtime != c.mtime {
			t.Errorf("commit %v: %v, mtime %v", c.change, kind, commit.Mtime)
		}
	}
}

func TestOversizedCommitIsRefused(t *testing.T) {
	if kind := FillCommit(&state.Commit{}, make([]uint64, MaxCommitChunks+1), nil); kind != proto.TooLarge {
		t.Errorf("got %v", kind)
	}
}
