package admin

import (
	"path"
	"slices"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// sendSnapshots names the files in snapshots that have lost chunks which no live file has. Lesser
// findings are not worth a walk of each snapshot.
func (f *fsck) sendSnapshots() error {
	lost := map[proto.ChunkID]bool{}
	for id, findings := range f.findings {
		if findings[0].Path == "" && slices.ContainsFunc(findings, func(x *pb.FsckFinding) bool { return x.Kind == pb.FsckKind_FSCK_LOST }) {
			lost[id] = true
		}
	}
	if len(lost) == 0 {
		return nil
	}
	keeping := f.tree.SnapshotsKeeping(func(id proto.ChunkID) bool { return lost[id] })
	for _, s := range f.tree.Snapshots() {
		if keeping[s.ID] && s.Phase == state.SnapshotReady {
			if err := f.sendSnapshot(s, lost); err != nil {
				return err
			}
		}
	}
	return nil
}

func (f *fsck) sendSnapshot(s *state.SnapshotInfo, lost map[proto.ChunkID]bool) (err error) {
	top := path.Join("/", f.volumes[s.Volume], proto.SnapshotDir, s.Name)
	send := func(file state.Change) {
		if file.New.Mode&posix.TypeMask != posix.TypeRegular || err != nil {
			return
		}
		f.tree.FileChunks(file.New.Inode, 0, int(f.cluster.LastChunk()), func(c state.Chunk) bool {
			if lost[c.ID] {
				err = f.sendChunk(c, path.Join(top, file.Path))
			}
			return err == nil
		})
	}
	all := state.Diff{To: s.ID}
	for done, kind := false, proto.OK; !done && kind == proto.OK && err == nil; {
		done, kind = all.Step(f.tree, s.Volume, send)
	}
	return err
}
