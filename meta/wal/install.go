package wal

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"path/filepath"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A member that needs more log than the leader retains gets a snapshot of its state:
//
//  1. The snapshot is written to the file "incoming", as a checkpoint, and loaded.
//  2. The member file is marked as installing. From here on a restart continues with step 3.
//  3. All other checkpoints and the log are removed, the file is renamed, and a new log begins.
//  4. The mark is cleared.
const incomingName = "incoming"

// Historian is an optional interface of a Machine. Raft's terms repeat after a member has gone back
// to an old copy of its directory, so only the Machine's epochs tell two histories apart.
type Historian interface {
	// Position names the present state.
	Position() (epoch, index uint64)
	// Includes reports whether the present state descends from the one at a position.
	Includes(epoch, index uint64) bool
}

// sharePosition needs applying.
func (g *Group) sharePosition() {
	if h, ok := g.machine.(Historian); ok && g.member.Load() != nil {
		g.node.SetPosition(h.Position())
	}
}

// Lacks reports whether a member has applied commands that this one has not.
func (g *Group) Lacks(m consensus.MemberState) bool {
	h, ok := g.machine.(Historian)
	position := m.Report.GetPosition()
	return ok && position.GetEpoch() != 0 && !h.Includes(position.Epoch, position.Index)
}

// Freeze returns the current state for another member. The caller must release the content.
func (g *Group) Freeze() (s consensus.Snapshot, content Snapshot, err error) {
	err = g.betweenRecords(func() (err error) {
		s = consensus.Snapshot{Index: g.applied.Load(), Term: g.appliedTerm, Membership: g.member.Load().members}
		content, err = g.machine.Snapshot()
		return err
	})
	return s, content, err
}

// ReceiveSnapshot stores a snapshot from the leader and returns when it is in use, or has turned
// out not to be needed.
func (g *Group) ReceiveSnapshot(from *pb.PeerHello, s *consensus.Snapshot, content io.Reader) error {
	select {
	case g.incoming <- struct{}{}:
	default:
		return proto.E(proto.Unavailable, "receive a snapshot", "", "another is being received")
	}
	path := filepath.Join(g.opts.Dir, incomingName)
	_, err := writeCheckpointFile(g.opts.FS, path, checkpointID{s.Index, s.Term, g.Identity().Group}, bufio.NewReader(content), func(int) {})
	if err == nil {
		err = g.opts.FS.SyncDir(g.opts.Dir)
	}
	if err != nil || !g.node.OfferSnapshot(from, s) {
		_ = g.opts.FS.Remove(path) // the next start would remove it
		<-g.incoming
		return err
	}
	select {
	case <-g.installed:
		<-g.incoming
		return nil
	case <-g.appended: // a restart may need the file, so nothing may replace it
		return errClosed
	}
}

// install runs on the appender.
func (g *Group) install(s *consensus.Snapshot) error {
	g.files <- struct{}{}
	defer func() { <-g.files }()
	var loaded *checkpointReader
	err := g.betweenRecords(func() (err error) {
		if loaded, err = loadCheckpoint(g.opts.FS, filepath.Join(g.opts.Dir, incomingName), s.Index, g.machine); err == nil {
			g.appliedTerm = s.Term
			g.applied.Store(s.Index)
			g.sharePosition()
		}
		return err
	})
	if err == nil {
		err = g.updateMember(func(m *memberState) { m.installing, m.commit, m.members = true, s.Index, s.Membership })
	}
	if err == nil {
		_ = g.log.awaitAhead() // it prepares a segment that is about to be removed
		err = replaceLog(g.log.fsys, g.opts.Dir, s.Index)
	}
	if err == nil {
		err = g.log.restart(s.Index)
	}
	if err == nil {
		err = g.updateMember(func(m *memberState) { m.installing = false })
	}
	if err != nil {
		return err
	}
	g.older, g.newest = 0, checkpointInfo{s.Index, loaded.length}
	g.setRetention()
	g.mu.Lock()
	g.status.LastIndex, g.status.CheckpointIndex, g.status.LogBytes = s.Index, s.Index, 0
	g.status.CheckpointSize = loaded.length
	g.mu.Unlock()
	g.opts.Logger.InfoContext(event.Says("master {self} has replaced its state with a copy from the leader"),
		"installed a snapshot from the leader", "index", s.Index, "bytes", loaded.length)
	syncx.Notify(g.installed)
	return nil
}

// replaceLog is step 3. It may be repeated.
func replaceLog(fsys disk.FS, dir string, index uint64) error {
	found, err := listFolder(fsys, dir)
	if err != nil {
		return err
	}
	var obsolete []string
	for _, first := range found.segments {
		obsolete = append(obsolete, segmentName(first))
	}
	for _, other := range found.checkpoints {
		if other != index {
			obsolete = append(obsolete, checkpointName(other))
		}
	}
	for _, name := range obsolete {
		if err := fsys.Remove(filepath.Join(dir, name)); err != nil {
			return err
		}
	}
	err = fsys.Rename(filepath.Join(dir, incomingName), filepath.Join(dir, checkpointName(index)))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	f, err := createSegment(fsys, dir, index+1, 0) // also syncs the directory
	if err != nil {
		return err
	}
	return f.Close()
}
