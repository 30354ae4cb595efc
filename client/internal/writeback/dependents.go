package writeback

import (
	"github.com/distrifs/distrifs/proto/pb"
)

// withoutFirst divides operations, of which the first has failed, into those that can still be applied
// and those that are lost with it.
func withoutFirst(ops []*pb.ChangeBehind) (kept, lost []*pb.ChangeBehind) {
	d := damage{names: map[entryKey]bool{}, inodes: map[uint64]bool{}, contents: map[uint64]bool{}}
	for k, op := range ops {
		if k > 0 && !d.affects(op) {
			kept = append(kept, op)
			continue
		}
		lost = append(lost, op)
		d.add(op)
	}
	return kept, lost
}

type entryKey struct {
	dir  uint64
	name string
}

// damage is what lost operations should have changed.
type damage struct {
	names    map[entryKey]bool
	inodes   map[uint64]bool
	contents map[uint64]bool // inodes that were not created, or lack committed data
}

func (d damage) add(op *pb.ChangeBehind) {
	d.names[entryKey{op.Parent, string(op.Name)}] = op.Parent != 0
	d.names[entryKey{op.NewParent, string(op.NewName)}] = op.NewParent != 0
	d.inodes[op.Inode], d.inodes[op.Replaced] = op.Inode != 0, op.Replaced != 0
	if op.Kind == pb.ChangeBehind_MAKE || op.Kind == pb.ChangeBehind_COMMIT {
		d.contents[op.Inode] = true
	}
}

// affects reports whether an operation could now fail or do harm: it might remove another file than
// the program meant, remove a last link, or replace a whole file by an incomplete one.
func (d damage) affects(op *pb.ChangeBehind) bool {
	if op.Kind == pb.ChangeBehind_COMMIT {
		return d.contents[op.Inode]
	}
	return d.inodes[op.Inode] || d.inodes[op.Replaced] || d.contents[op.Parent] || d.contents[op.NewParent] ||
		d.names[entryKey{op.Parent, string(op.Name)}] || d.names[entryKey{op.NewParent, string(op.NewName)}]
}
