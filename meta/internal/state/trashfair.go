package state

import (
	"container/heap"
	"iter"
)

// trashShare is what the trash keeps of one owner's inodes.
type trashShare struct {
	uid     uint32
	weight  uint64
	entries []ref // oldest first
}

// trashShares is a heap with the heaviest share on top.
type trashShares []*trashShare

func (h trashShares) Len() int      { return len(h) }
func (h trashShares) Swap(i, j int) { h[i], h[j] = h[j], h[i] }
func (h *trashShares) Push(x any)   { *h = append(*h, x.(*trashShare)) }
func (h *trashShares) Pop() any     { *h = (*h)[:len(*h)-1]; return nil }

func (h trashShares) Less(i, j int) bool {
	return h[i].weight > h[j].weight || h[i].weight == h[j].weight && h[i].uid < h[j].uid
}

// fairOrder reorders entries, which come oldest first, into the order in which they give way: always
// the oldest of the owner whose remaining entries weigh the most (max-min fairness). So a user loses
// nothing while another keeps more. It reads all entries before it yields the first.
func (sn *Snapshot) fairOrder(entries iter.Seq[ref], weigh func(*trashRecord) uint64) iter.Seq[*trashRecord] {
	return func(yield func(*trashRecord) bool) {
		var shares trashShares
		var r trashRecord // valid until the next is yielded
		byOwner := map[uint32]*trashShare{}
		for entry := range entries {
			r = sn.trash.record(entry)
			uid := sn.owner(sn.inodes.get(r.slot)).uid
			share := byOwner[uid]
			if share == nil {
				share = &trashShare{uid: uid}
				byOwner[uid], shares = share, append(shares, share)
			}
			share.weight, share.entries = share.weight+weigh(&r), append(share.entries, entry)
		}
		for heap.Init(&shares); len(shares) > 0; {
			share := shares[0]
			if r = sn.trash.record(share.entries[0]); !yield(&r) {
				return
			}
			if share.weight, share.entries = share.weight-weigh(&r), share.entries[1:]; len(share.entries) > 0 {
				heap.Fix(&shares, 0)
			} else {
				heap.Pop(&shares)
			}
		}
	}
}

// isLastOfInode is true for one entry of each inode: the newest, with which it is freed.
func (t *trashTable) isLastOfInode(r *trashRecord) bool {
	next, key := t.inodeTrie().ceil(t.byInode, trashKey(r.slot, r.sequence)+1)
	return next == 0 || key>>32 != uint64(r.slot)
}
