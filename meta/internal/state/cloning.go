package state

import "github.com/distrifs/distrifs/proto"

// A snapshot does not wait for a client without leases to commit, so that client may name a chunk
// whose acknowledged data is in a clone by now. The state remembers the latest clonings, so that every
// leader can tell this from a truncation. Those below feature level 16 are missing from checkpoints,
// so no command may read the list.
//
// The section of a checkpoint:
//
//	108 clonings  oldest first: u64 inode, u64 original chunk, u64 clone
const (
	sectionClonings uint8 = 108

	storedCloningsLevel = proto.FeatureLevel(16)
	maxClonings         = 1 << 14
)

// cloning records that a clone has taken the place of its original in a file.
type cloning struct {
	inode           proto.InodeID
	original, clone proto.ChunkID
	stored          bool // in checkpoints
}

func (f codec) cloning(v *cloning) codec { return f.inode(&v.inode).chunk(&v.original).chunk(&v.clone) }

func (t *tables) noteCloning(ino proto.InodeID, original, clone proto.ChunkID) {
	t.clonings = append(t.clonings, cloning{ino, original, clone, t.level >= storedCloningsLevel})
	t.clonings = t.clonings[max(0, len(t.clonings)-maxClonings):]
}

// FollowClones replaces each chunk of a commit that has given way to a clone which the file still has,
// and reports whether there was one.
func FollowClones(s *State, c *Commit) (followed bool) {
	clones := map[proto.ChunkID]proto.ChunkID{}
	for _, x := range s.clonings {
		if x.inode == c.Inode {
			clones[x.original] = x.clone
		}
	}
	for k, id := range c.Chunks {
		for id != 0 && !s.Contains(c.Inode, []proto.ChunkID{id}) {
			original := id
			id = clones[original]
			delete(clones, original) // bounds the work of one commit
		}
		if id != 0 && id != c.Chunks[k] {
			c.Chunks[k], followed = id, true
		}
	}
	return followed
}

func (w *checkpointWriter) clonings(t *tables) {
	w.begin(sectionClonings)
	for i := range t.clonings {
		if t.clonings[i].stored {
			w.put = writing(w.put).cloning(&t.clonings[i]).data
			w.next()
		}
	}
}

func (l *loader) loadCloning() {
	x := loadValue(l, codec.cloning)
	l.check(len(l.clonings) < maxClonings, "too many clonings")
	l.noteCloning(x.inode, x.original, x.clone)
}
