package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/paths"
	"github.com/distrifs/distrifs/meta/internal/slots"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// collectWithin is the time in which garbage collection makes visible progress.
const collectWithin = 3 * time.Second

// maxNamed is how many chunks with findings wait in memory for the walk that gives them paths. As many
// again may be lost or have diverged. It is a variable for tests.
var maxNamed = 1 << 19

var errSafeMode = proto.E(proto.Unavailable, "fsck", "", "too few chunkservers have reported since the master started; try again in a minute")

// fsck is one run.
type fsck struct {
	*Service
	ctx      context.Context
	out      func(*pb.FsckFinding) error
	repair   bool
	accept   bool
	tree     *state.State                        // frozen
	findings map[proto.ChunkID][]*pb.FsckFinding // without path and index until they are sent
	excess   []*pb.FsckFinding                   // beyond maxNamed, to be sent without a path
	summary  *pb.FsckSummary
	accepted []proto.ChunkID // changed chunks
	twins    twins
}

// Fsck checks the namespace against the chunk table, and the table against the reported replicas.
// It sends the findings in the order of a tree walk, and then a summary. It works on a frozen state
// while the master keeps serving. Garbage that is being collected is not a finding.
//
// With Repair it deletes the surplus replicas of fully replicated chunks. For any other finding it
// only names the remedy and what that would lose.
func (s *Service) Fsck(ctx context.Context, req *pb.FsckRequest, send func(*pb.FsckFinding) error) error {
	if s.cfg.InSafeMode() {
		return errSafeMode
	}
	frozen := s.cfg.Store.Freeze()
	defer frozen.Release()
	f := &fsck{
		Service: s, ctx: ctx, out: send, repair: req.Repair, accept: req.Accept, tree: frozen.State,
		findings: map[proto.ChunkID][]*pb.FsckFinding{}, summary: &pb.FsckSummary{}, twins: newTwins(),
	}
	miscounted, err := checkTables(frozen, req.Reload || invariant.Enabled())
	if err != nil {
		return errors.Join(f.send(&pb.FsckFinding{
			Kind: pb.FsckKind_FSCK_DAMAGED, Detail: fmt.Sprintf("the metadata is inconsistent: %v", err),
			Remedy: "preserve the master's directory and start from the last checkpoint that loads",
		}), send(&pb.FsckFinding{Summary: f.summary}))
	}
	if miscounted != nil {
		err := f.send(&pb.FsckFinding{Kind: pb.FsckKind_FSCK_DAMAGED, Detail: miscounted.Error(), Remedy: "restart the masters, which count again; nothing is lost"})
		if err != nil {
			return err
		}
	}
	if complete, err := f.checkChunks(); err != nil {
		return err
	} else if !complete {
		return proto.E(proto.Unavailable, "fsck", "", "chunkservers are still reporting their chunks to a new master; try again in a minute")
	}
	if err := f.acceptChanged(); err != nil {
		return err
	}
	surplus, orphans := f.checkStrays(), f.orphans(f.tree)
	if len(surplus)+len(orphans) > 0 {
		if err := syncx.Sleep(ctx, collectWithin); err != nil {
			return err
		}
	}
	f.checkSurplus(surplus)
	if err := f.sendExcessFindings(); err != nil {
		return err
	}
	if err := f.walk(); err != nil {
		return err
	}
	if err := f.sendSnapshots(); err != nil {
		return err
	}
	if err := f.sendTwins(); err != nil {
		return err
	}
	if err := f.sendUnreachable(); err != nil {
		return err
	}
	if err := f.sendUnreaped(orphans); err != nil {
		return err
	}
	if s.cfg.Commands != nil {
		if err := f.checkSpace(); err != nil {
			return err
		}
	}
	syncx.Notify(s.cfg.RepairWake)
	return send(&pb.FsckFinding{Summary: f.summary})
}

// checkTables checks the link counts and the usage counters. With reloading, it also checks every
// reference, which takes as much memory as the state.
func checkTables(frozen state.Frozen, reloading bool) (miscounted, damage error) {
	if err := frozen.CheckNames(); err != nil {
		return nil, err
	}
	miscounted = frozen.CheckCounters()
	if !reloading {
		return miscounted, nil
	}
	snapshot, checkUsage := frozen.AuditedSnapshot()
	loaded, err := reload(snapshot)
	if err != nil {
		return nil, err
	}
	return cmp.Or(miscounted, checkUsage(loaded)), nil
}

// reload returns a copy of the state that has passed all checks of a start.
func reload(snapshot *state.Snapshot) (*state.State, error) {
	r, w := io.Pipe()
	var writer sync.WaitGroup
	defer writer.Wait() // its pages are pinned only as long as the frozen state's
	writer.Go(func() {
		_, err := snapshot.WriteTo(w)
		snapshot.Release()
		_ = w.CloseWithError(err) // never fails
	})
	loaded, err := state.Load(r)
	return loaded, errors.Join(err, r.Close())
}

func (f *fsck) add(c state.Chunk, kind pb.FsckKind, detail, remedy string) {
	f.addFinding(c, &pb.FsckFinding{Kind: kind, Detail: detail, Remedy: remedy})
}

func (f *fsck) addFinding(c state.Chunk, finding *pb.FsckFinding) {
	finding.Inode, finding.Chunk = uint64(c.Inode), uint64(c.ID)
	if n := len(f.findings); f.findings[c.ID] == nil && n >= maxNamed && (n >= 2*maxNamed || !isDamage(finding)) {
		finding.Index = c.Index
		f.excess = append(f.excess, finding)
		return
	}
	f.findings[c.ID] = append(f.findings[c.ID], finding)
}

func (f *fsck) sendExcessFindings() error {
	for _, finding := range f.excess {
		if err := f.send(finding); err != nil {
			return err
		}
	}
	f.excess = f.excess[:0]
	return nil
}

func (f *fsck) send(finding *pb.FsckFinding) error {
	switch finding.Kind {
	case pb.FsckKind_FSCK_LOST:
		f.summary.Lost++
	case pb.FsckKind_FSCK_UNDER_REPLICATED:
		f.summary.UnderReplicated++
	case pb.FsckKind_FSCK_STALE:
		f.summary.Stale++
	case pb.FsckKind_FSCK_ORPHANED:
		f.summary.Orphaned++
	case pb.FsckKind_FSCK_MISPLACED:
		f.summary.Misplaced++
	case pb.FsckKind_FSCK_DIVERGED:
		f.summary.Diverged++
	}
	return f.out(finding)
}

// walk sends the findings about the chunks of each file in the tree.
func (f *fsck) walk() (err error) {
	var linked slots.Table[bool] // a file counts once, whatever its number of names
	q := paths.Query{
		Entry: func(st *state.State, ino proto.InodeID, fileType uint32) paths.Choice {
			if fileType == posix.TypeDir {
				f.summary.Directories++
			} else if fileType == posix.TypeRegular && !linked.Get(ino.Slot()) {
				f.summary.Files++
				if attr, _ := st.Attr(ino); attr.Nlink > 1 {
					linked.Set(ino.Slot(), true)
				}
			}
			return paths.ByChunks
		},
		Unreadable: func(path string, dir proto.InodeID, why proto.Kind) {
			err = cmp.Or(err, f.send(&pb.FsckFinding{
				Path: printable.Valid(path), Inode: uint64(dir), Kind: pb.FsckKind_FSCK_DAMAGED, Detail: "the directory cannot be read: " + why.Error(),
			}))
		},
	}
	if len(f.findings) > 0 {
		q.Chunk = func(st *state.State, c state.Chunk) bool { return f.findings[c.ID] != nil && !isSpared(st, c) }
	}
	for m := range paths.Tree(f.ctx, paths.Private(f.tree), proto.RootInode, "/", q) {
		for _, c := range m.Chunks {
			if err := f.sendChunk(c, printable.Valid(m.Path)); err != nil {
				return err
			}
		}
	}
	return cmp.Or(err, f.ctx.Err())
}

// sendChunk sends the findings about a chunk of the file at a path.
func (f *fsck) sendChunk(c state.Chunk, path string) error {
	for _, finding := range f.findings[c.ID] {
		finding.Path, finding.Index, finding.Inode = path, c.Index, uint64(c.Inode)
		if finding.Kind == pb.FsckKind_FSCK_LOST {
			f.twins.add(f.tree, c)
		}
		if err := f.send(finding); err != nil {
			return err
		}
	}
	return nil
}

// sendUnreachable sends the findings about chunks that no path leads to.
func (f *fsck) sendUnreachable() error {
	for _, id := range slices.Sorted(maps.Keys(f.findings)) {
		if f.findings[id][0].Path != "" {
			continue
		}
		for _, finding := range f.findings[id] {
			if err := f.send(finding); err != nil {
				return err
			}
		}
	}
	return nil
}

// sendUnreaped reports the orphans if the reaper has freed none of them meanwhile. It leaves out
// those with a lease, whose holder may have them open.
func (f *fsck) sendUnreaped(orphans map[proto.InodeID]bool) error {
	for ino := range orphans {
		var still bool
		if f.cfg.Store.Read(func(st *state.State) { still = state.TransientsOf(st).IsOrphan(ino) && f.isUnused(st, ino) }); !still {
			return nil
		}
	}
	for _, ino := range f.cfg.Recall(slices.Sorted(maps.Keys(orphans))) {
		if err := f.send(&pb.FsckFinding{
			Inode: uint64(ino), Kind: pb.FsckKind_FSCK_ORPHANED,
			Detail: "an unlinked file that no client has open", Remedy: "it will be freed within seconds; nothing is lost",
		}); err != nil {
			return err
		}
	}
	return nil
}

// orphans returns the unlinked files that the reaper has no reason to keep.
func (f *fsck) orphans(st *state.State) map[proto.InodeID]bool {
	orphans := map[proto.InodeID]bool{}
	st.EachOrphan(func(ino proto.InodeID) bool {
		if f.isUnused(st, ino) {
			orphans[ino] = true
		}
		return true
	})
	return orphans
}

func (f *fsck) isUnused(st *state.State, ino proto.InodeID) bool {
	return !st.Reserved(ino) && !f.cfg.KeepsOrphan(st, ino)
}
