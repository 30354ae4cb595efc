package admin

import (
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/paths"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const acceptsPerRecord = 4096

// checkChanged reports a chunk that changed after the restored backup, or notes it for acceptChanged.
func (f *fsck) checkChanged(c state.Chunk) {
	if f.accept {
		f.accepted = append(f.accepted, c.ID)
		return
	}
	f.add(c, pb.FsckKind_FSCK_LOST, "it changed after the backup that the master was restored from, so the file may mix old bytes, new bytes and zeros",
		fmt.Sprintf("delete or replace the file, or make all such files readable as they are with 'distrifs fsck --accept' and check them; "+
			"its bytes are in the files chunk-%v, or in its shards", f.cluster.Cluster.ChunkUUID(c.ID)))
}

func (f *fsck) acceptChanged() error {
	for batch := range slices.Chunk(f.accepted, acceptsPerRecord) {
		if _, err := f.cfg.Store.Propose(&state.AcceptChanged{Chunks: batch}); err != nil {
			return err
		}
		f.summary.Healed += uint64(len(batch))
	}
	return nil
}

// isSpared reports whether a chunk has changed only beyond the end of the file that it was found in.
func isSpared(st *state.State, c state.Chunk) bool {
	if c.Changed || c.References == 0 {
		return false
	}
	whole, _ := st.Chunk(c.ID)
	return whole.Changed
}

// twins finds the further names that snapshots have for the chunks that a restore has left lost. Such
// a snapshot was deleted after the backup, and the operator must learn which to delete again.
type twins struct {
	chunks    map[proto.ChunkID]bool
	snapshots map[proto.SnapshotID]bool
	named     map[fileChunk]bool
}

type fileChunk struct {
	file  proto.InodeID
	index uint64
}

func newTwins() twins {
	return twins{map[proto.ChunkID]bool{}, map[proto.SnapshotID]bool{}, map[fileChunk]bool{}}
}

// add takes a lost chunk of a file that has been named.
func (t twins) add(st *state.State, c state.Chunk) {
	if !c.Shared() || !c.Changed && c.ID.Generation() >= st.LastRestore().Generation {
		return
	}
	t.named[fileChunk{c.Inode, c.Index}] = true
	for _, s := range st.Snapshots() {
		st.FileChunks(proto.SnapshotInode(proto.InodeID(c.Inode.FileNumber()), s.ID), c.Index, 1, func(other state.Chunk) bool {
			if other.ID == c.ID && other.Inode != c.Inode {
				t.chunks[c.ID], t.snapshots[s.ID] = true, true
			}
			return false
		})
	}
}

func (t twins) all(ctx context.Context, src paths.Source) iter.Seq[paths.Match] {
	q := paths.Query{Chunk: func(st *state.State, c state.Chunk) bool {
		return t.chunks[c.ID] && !t.named[fileChunk{c.Inode, c.Index}] && !isSpared(st, c)
	}}
	return func(yield func(paths.Match) bool) {
		for _, id := range slices.Sorted(maps.Keys(t.snapshots)) {
			for m := range paths.OfSnapshot(ctx, src, id, q) {
				if !yield(m) {
					return
				}
			}
		}
	}
}

// sendTwins follows all other walks.
func (f *fsck) sendTwins() error {
	for m := range f.twins.all(f.ctx, paths.Private(f.tree)) {
		for _, c := range m.Chunks {
			if err := f.send(&pb.FsckFinding{
				Path: printable.Valid(m.Path), Inode: uint64(c.Inode), Index: c.Index, Chunk: uint64(c.ID), KeptBy: paths.InSnapshot, Kind: pb.FsckKind_FSCK_LOST,
				Detail: "it shares the chunk with a file above", BeyondAccept: true,
				Remedy: "if the snapshot was deleted after the backup, delete it again with 'distrifs snapshot delete'",
			}); err != nil {
				return err
			}
		}
	}
	return f.ctx.Err()
}
