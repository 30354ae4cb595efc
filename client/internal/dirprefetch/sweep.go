package dirprefetch

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// An exclusive lease costs other clients what they have cached of the inode, so a sweep must earn
// its leases with changes.
const (
	leasesPerChange = 8
	minSweepBatch   = 4 * leasesPerChange
)

// sweep is a series of attribute changes, each of another inode.
type sweep struct {
	at       time.Time
	changes  int
	taken    uint64 // AttrChange.Taken when it began
	backoffs int    // consecutive batches that did not bring the wanted lease
	skip     int    // misses until the next batch
	inFlight bool
}

// beforeSetAttr handles a change of attributes. During a sweep it requests the inode, and those that
// follow it in the tree, exclusively.
func (p *planner) beforeSetAttr(change metacache.AttrChange) *pb.ReadDirRequest {
	if !change.First {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	s, now := &p.sweep, p.now()
	if now.Sub(s.at) > seriesGap && !s.inFlight {
		*s = sweep{taken: change.Taken}
	}
	s.at = now
	s.changes++
	earned := s.changes*leasesPerChange - int(change.Taken-s.taken)
	if change.Leased || s.inFlight || earned < minSweepBatch {
		return nil
	}
	if s.skip--; s.skip > 0 {
		return nil
	}
	s.inFlight = true
	return &pb.ReadDirRequest{
		Inode: uint64(change.Dir), Cookie: change.After, MaxEntries: uint32(min(earned, attrsPage)),
		Also:  p.notTakenOver(change.Dir, walkWindow.Max, after),
		Attrs: true, Alone: true, Recall: true, Wait: true, SpareOpen: true,
	}
}

// sweepDone takes the outcome of a request from beforeSetAttr.
func (p *planner) sweepDone(ino proto.InodeID) {
	p.mu.Lock()
	defer p.mu.Unlock()
	s := &p.sweep
	if s.backoffs = min(s.backoffs+1, maxBackoffs); p.cache.HoldsExclusive(ino) {
		s.backoffs = 0
	}
	s.at, s.skip, s.inFlight = p.now(), 1<<s.backoffs, false
}

// notTakenOver returns the directories that a depth-first walk reaches from dir on, as far as the
// cached listings tell, without those that were listed exclusively. siblings selects among dir's own.
// p.mu is held.
func (p *planner) notTakenOver(dir proto.InodeID, limit int, siblings func([]proto.InodeID, proto.InodeID) []proto.InodeID) (next []uint64) {
	left := maxConsidered
	var visit func([]proto.InodeID)
	visit = func(dirs []proto.InodeID) {
		for _, sub := range dirs {
			if left--; left < 0 || len(next) == limit {
				return
			}
			state := p.cache.Dir(sub)
			if state.Acquirable && !state.TakenOver {
				next = append(next, uint64(sub))
			}
			visit(state.Subdirs)
		}
	}
	state := p.cache.Dir(dir)
	for visit(state.Subdirs); state.Parent != 0 && left > 0; left-- {
		up := p.cache.Dir(state.Parent)
		visit(siblings(up.Subdirs, dir))
		dir, state, siblings = state.Parent, up, after
	}
	return next
}

// around is after, followed by the earlier directories that the caller has not passed.
func (p *planner) around(dirs []proto.InodeID, dir proto.InodeID) []proto.InodeID {
	before := slices.Clone(dirs[:min(max(slices.Index(dirs, dir), 0), maxConsidered)])
	return slices.Concat(after(dirs, dir), slices.DeleteFunc(before, func(d proto.InodeID) bool { return p.cache.Dir(d).Exclusive }))
}
