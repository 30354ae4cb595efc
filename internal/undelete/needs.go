package undelete

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/proto/pb"
)

// maxNeeds is the most that the master checks in one call.
const maxNeeds = 1 << 14

// Needs sums up what entries, directories first, will add to the quotas. They go below the directory
// target, or unless they are moved, below their own if that exists. It leaves out what exceeds
// maxNeeds; the master also checks each entry as it restores it.
func Needs(entries []Entry, target uint64, moved bool) []*pb.UntrashNeed {
	type payer struct {
		dir      uint64
		uid, gid uint32
	}
	var sums []*pb.UntrashNeed
	var unreaped []Entry
	byPayer, below := map[payer]*pb.UntrashNeed{}, map[uint64]uint64{} // by inode: the live directory above it
	for _, e := range entries {
		if _, linked := below[e.Inode]; linked || e.Taken && IsDir(e) && !moved {
			continue
		}
		dir := cmp.Or(below[e.Parent], target)
		if !e.ParentRemoved && !moved {
			dir = e.Parent
		}
		if below[e.Inode] = dir; !e.Kept {
			unreaped = append(unreaped, e)
			continue
		}
		sum := byPayer[payer{dir, e.Uid, e.Gid}]
		if sum == nil {
			sum = &pb.UntrashNeed{Directory: dir, Uid: e.Uid, Gid: e.Gid}
			sums, byPayer[payer{dir, e.Uid, e.Gid}] = append(sums, sum), sum
		}
		sum.Inodes, sum.Bytes = sum.Inodes+1, sum.Bytes+e.KeptBytes
	}
	slices.SortFunc(unreaped, func(a, b Entry) int { return cmp.Compare(b.Size, a.Size) })
	for _, e := range unreaped[:min(len(unreaped), maxNeeds)] {
		sums = append(sums, &pb.UntrashNeed{Directory: below[e.Inode], Inode: e.Inode, Sequence: e.Sequence})
	}
	return sums[:min(len(sums), maxNeeds)]
}
