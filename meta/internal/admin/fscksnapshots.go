package admin

import (
	"fmt"
	"iter"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/paths"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// keptFiles names the files in the trash and in snapshots that have chunks which no live file has.
type keptFiles struct {
	*fsck
	unnamed map[proto.ChunkID]bool // true: it is lost or has diverged
	named   map[proto.ChunkID]bool
}

// sendSnapshots sends the findings about such chunks, and removes them.
func (f *fsck) sendSnapshots() error {
	k := keptFiles{f, map[proto.ChunkID]bool{}, map[proto.ChunkID]bool{}}
	for id, findings := range f.findings {
		if findings[0].Path == "" {
			k.unnamed[id] = slices.ContainsFunc(findings, isDamage)
		}
	}
	if len(k.unnamed) == 0 {
		return nil
	}
	tree := paths.Private(f.tree)
	unnamed := func(st *state.State, c state.Chunk) bool {
		_, found := k.unnamed[c.ID]
		return found && !isSpared(st, c)
	}
	purge := func(state.Chunk) string { return "remove it with 'distrifs trash purge'" }
	if err := k.sendAll(paths.Trash(f.ctx, tree, paths.Query{Chunk: unnamed}), purge); err != nil {
		return err
	}
	// Lesser findings are not worth a walk of each snapshot.
	damaged := func(st *state.State, c state.Chunk) bool { return k.unnamed[c.ID] && !isSpared(st, c) }
	remove := func(c state.Chunk) string { return "use 'distrifs snapshot delete' on " + k.holders(c) }
	if err := k.sendAll(paths.Snapshots(f.ctx, tree, damaged), remove); err != nil {
		return err
	}
	for id := range k.named {
		delete(f.findings, id)
	}
	k.markOthers()
	return nil
}

func isDamage(finding *pb.FsckFinding) bool {
	return finding.Kind == pb.FsckKind_FSCK_LOST || finding.Kind == pb.FsckKind_FSCK_DIVERGED
}

// sendKept is sendChunk for a file that is not live. removal says how to get rid of it.
func (k keptFiles) sendKept(c state.Chunk, name, keptBy, removal string) error {
	k.named[c.ID] = true
	for _, found := range k.findings[c.ID] {
		finding := protobuf.CloneOf(found)
		finding.Path, finding.Index, finding.Inode, finding.KeptBy = printable.Valid(name), c.Index, uint64(c.Inode), keptBy
		if finding.Kind == pb.FsckKind_FSCK_LOST {
			k.twins.add(k.tree, c)
		}
		if isDamage(finding) {
			finding.Remedy = "no live file is affected; if this one is not needed, " + removal + "; otherwise " + finding.Remedy
		}
		if err := k.send(finding); err != nil {
			return err
		}
	}
	return nil
}

func (k keptFiles) sendAll(matches iter.Seq[paths.Match], removal func(state.Chunk) string) error {
	for m := range matches {
		for _, c := range m.Chunks {
			if err := k.sendKept(c, m.Path, m.KeptBy, removal(c)); err != nil {
				return err
			}
		}
	}
	return k.ctx.Err()
}

// holders describes all snapshots in which a file has a chunk.
func (k keptFiles) holders(c state.Chunk) string {
	var names []string
	for _, s := range k.tree.Snapshots() {
		k.tree.FileChunks(proto.SnapshotInode(proto.InodeID(c.Inode.FileNumber()), s.ID), c.Index, 1, func(other state.Chunk) bool {
			if other.ID == c.ID {
				names = append(names, paths.SnapshotPath(k.tree, s))
			}
			return false
		})
	}
	if len(names) == 1 {
		return "its snapshot"
	}
	return fmt.Sprintf("the %d snapshots that have it, from %q to %q", len(names), names[0], names[len(names)-1])
}

// markOthers marks the findings that are left about chunks which only snapshots have.
func (k keptFiles) markOthers() {
	places := map[proto.ChunkID][]state.Place{}
	for from := uint32(1); from != 0; {
		from = k.tree.EachReference(from, 1<<20, func(id proto.ChunkID, p state.Place) {
			if _, found := k.unnamed[id]; found && !k.named[id] {
				places[id] = append(places[id], p)
			}
		})
	}
	for id := range places {
		if use, known := k.tree.UseOf(id, places[id]); known && len(use.Files) == 0 {
			for _, finding := range k.findings[id] {
				finding.KeptBy = paths.InSnapshot
			}
		}
	}
}
