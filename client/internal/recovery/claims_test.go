package recovery

import (
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const dir, otherDir, newFile, oldFile = 2, 3, 10, 11

func TestClaimsDescribeTheStateBeforeTheOperations(t *testing.T) {
	ops := []*pb.ChangeBehind{
		{Kind: pb.ChangeBehind_MAKE, Inode: newFile, Parent: dir, Name: []byte("a")},
		{Kind: pb.ChangeBehind_COMMIT, Inode: newFile, Chunks: []uint64{7}},
		{Kind: pb.ChangeBehind_LINK, Inode: newFile, Parent: otherDir, Name: []byte("b")},
		{Kind: pb.ChangeBehind_UNLINK, Inode: newFile, Parent: otherDir, Name: []byte("b")},
	}
	changes := map[proto.InodeID]uint64{dir: 5, otherDir: 9, newFile: 4, oldFile: 3}
	dirty := map[proto.InodeID]*pb.ReclaimRequest{newFile: {Chunks: []uint64{8, 7}}, oldFile: {Change: 6, Locked: true}}
	claims := map[uint64]*pb.ReclaimRequest{}
	for _, claim := range buildClaims(ops, changes, dirty) {
		claims[claim.Inode] = claim
	}
	if c := claims[dir]; c.Change != 4 || len(c.Names) != 1 || c.Open {
		t.Errorf("a directory that only gained an entry: %v", c)
	}
	if c := claims[otherDir]; c.Change != 7 || c.Names != nil {
		t.Errorf("a directory that also lost one: %v", c)
	}
	if c := claims[newFile]; c.Change != 1 || !slices.Equal(c.Chunks, []uint64{7, 8}) || !c.Open {
		t.Errorf("a new file with dirty data: %v", c)
	}
	if c := claims[oldFile]; c.Change != 6 || !c.Locked || !c.Open {
		t.Errorf("a file with only dirty data: %v", c)
	}
}

func TestJudgeKeepsAPrefixAndIntactCommits(t *testing.T) {
	ops := []*pb.ChangeBehind{
		{Kind: pb.ChangeBehind_SET_ATTR, Inode: oldFile},
		{Kind: pb.ChangeBehind_MAKE, Inode: newFile, Parent: dir},
		{Kind: pb.ChangeBehind_LINK, Inode: oldFile, Parent: otherDir},
		{Kind: pb.ChangeBehind_COMMIT, Inode: newFile},
		{Kind: pb.ChangeBehind_COMMIT, Inode: oldFile},
	}
	v := judge(ops, map[proto.InodeID]error{dir: proto.SessionExpired})
	if !slices.Equal(v.replay, []*pb.ChangeBehind{ops[0], ops[4]}) || !slices.Equal(v.lost, ops[1:4]) {
		t.Errorf("replayed %v, lost %v", v.replay, v.lost)
	}
	if v.cause != proto.SessionExpired || v.refused[newFile] == nil || v.refused[oldFile] != nil {
		t.Errorf("cause %v, refused %v", v.cause, v.refused)
	}
}
