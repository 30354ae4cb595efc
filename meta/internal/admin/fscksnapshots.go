package admin

import (
	"fmt"
	"path"
	"slices"
	"strings"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The values of FsckFinding.kept_by.
const keptByTrash, keptBySnapshot = "trash", "snapshot"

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
	if err := k.sendTrash(); err != nil {
		return err
	}
	// Lesser findings are not worth a walk of each snapshot.
	keeping := f.tree.SnapshotsKeeping(func(id proto.ChunkID) bool { return k.unnamed[id] })
	for _, s := range f.tree.Snapshots() {
		if keeping[s.ID] && s.Phase == state.SnapshotReady {
			if err := k.sendSnapshot(s); err != nil {
				return err
			}
		}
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
		finding.Path, finding.Index, finding.Inode, finding.KeptBy = strings.ToValidUTF8(name, "\uFFFD"), c.Index, uint64(c.Inode), keptBy
		if isDamage(finding) {
			finding.Remedy = "no live file is affected; if this one is not needed, " + removal + "; otherwise " + finding.Remedy
		}
		if err := k.send(finding); err != nil {
			return err
		}
	}
	return nil
}

func (k keptFiles) sendTrash() (err error) {
	frozen := k.tree.Snapshot()
	defer frozen.Release()
	for e := range frozen.Trash(state.TrashQuery{Top: proto.RootInode}) {
		k.tree.TrashedChunks(e.Inode, func(c state.Chunk) {
			if _, found := k.unnamed[c.ID]; found && err == nil {
				err = k.sendKept(c, "/"+e.Path, keptByTrash, "remove it with 'distrifs trash purge'")
			}
		})
	}
	return err
}

func (k keptFiles) sendSnapshot(s *state.SnapshotInfo) (err error) {
	top := k.pathOf(s)
	send := func(file state.Change) {
		if file.New.Mode&posix.TypeMask != posix.TypeRegular || err != nil {
			return
		}
		k.tree.FileChunks(file.New.Inode, 0, int(k.cluster.LastChunk()), func(c state.Chunk) bool {
			if k.unnamed[c.ID] {
				err = k.sendKept(c, path.Join(top, file.Path), keptBySnapshot, "use 'distrifs snapshot delete' on "+k.holders(c))
			}
			return err == nil
		})
	}
	all := state.Diff{To: s.ID}
	for done, kind := false, proto.OK; !done && kind == proto.OK && err == nil; {
		done, kind = all.Step(k.tree, s.Volume, send)
	}
	return err
}

func (k keptFiles) pathOf(s *state.SnapshotInfo) string {
	return path.Join("/", k.volumes[s.Volume], proto.SnapshotDir, s.Name)
}

// holders describes all snapshots in which a file has a chunk.
func (k keptFiles) holders(c state.Chunk) string {
	var names []string
	for _, s := range k.tree.Snapshots() {
		k.tree.FileChunks(proto.SnapshotInode(proto.InodeID(c.Inode.FileNumber()), s.ID), c.Index, 1, func(other state.Chunk) bool {
			if other.ID == c.ID {
				names = append(names, k.pathOf(s))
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
				finding.KeptBy = keptBySnapshot
			}
		}
	}
}
