package state

import (
	"maps"
	"slices"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
)

// From feature level 9 on, each session has a footprint, which covers all that it may hold. That of
// a new session is empty; sessions that are open at the raise get one that covers everything.
//
// Its section of a checkpoint:
//
//	27 footprints  in order of ids: u64 session, footprint (not empty)
//	footprint      three lists (cached, written, locked) of: u32 first slot, u32 last slot

// OpSetFootprint needs feature level 9.
const OpSetFootprint Op = 72

// maxFootprintRanges bounds all footprints together to 32 MB. Beyond it, a set is one range.
const maxFootprintRanges = 4 << 20

func (f codec) footprint(v *footprint.Footprint) codec {
	for hold := range v {
		f = listOf(f, &v[hold], 4+4, func(f codec, r *footprint.Range) codec { return f.u32(&r.First).u32(&r.Last) })
		f = f.require(v[hold].Valid())
	}
	return f
}

// Footprint returns what a session may hold, which below feature level 9 is everything.
func (s *State) Footprint(id proto.SessionID) footprint.Footprint {
	if s.level < 9 {
		return footprint.Everything()
	}
	return s.footprints[id]
}

// VolumesIn returns the innermost volumes of the inodes in a part of a footprint, and how many slots
// it has visited. It returns nil if that would take more than limit.
func (s *State) VolumesIn(set footprint.Set, limit int) (volumes VolumeSet, visited int) {
	end := func(r footprint.Range) uint32 { return max(min(r.Last, s.inodes.length-1)+1, r.First) }
	for _, r := range set {
		if visited += int(end(r) - r.First); visited > limit {
			return nil, 0
		}
	}
	volumes = VolumeSet{}
	for _, r := range set {
		for slot := max(r.First, 1); slot < end(r); slot++ {
			if _, live := s.inode(s.inodeID(slot)); live && !s.isReserved(slot) {
				volumes[s.volume(slot)] = true
			}
		}
	}
	return volumes, visited
}

// SetFootprint replaces a session's footprint or, with Grow, adds to it. SessionExpired: there is
// no such session.
type SetFootprint struct {
	Session   proto.SessionID
	Grow      bool
	Footprint footprint.Footprint
}

func (*SetFootprint) Op() Op                     { return OpSetFootprint }
func (c *SetFootprint) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *SetFootprint) fields(f codec) codec {
	return f.session(&c.Session).flag(&c.Grow).footprint(&c.Footprint)
}

func (c *SetFootprint) apply(s *State) Result {
	if !s.HasSession(c.Session) {
		return Result{Kind: proto.SessionExpired}
	}
	old, f := s.footprints[c.Session], c.Footprint
	if c.Grow {
		f = f.Union(old).Coarsen(footprint.MaxRanges)
	}
	if s.footprintRanges-old.Ranges()+f.Ranges() > s.limits.footprintRanges {
		f = f.Coarsen(1)
	}
	s.putFootprint(c.Session, f)
	return Result{}
}

func (t *tables) putFootprint(id proto.SessionID, f footprint.Footprint) {
	t.footprintRanges += f.Ranges() - t.footprints[id].Ranges()
	if f.Ranges() == 0 {
		delete(t.footprints, id)
	} else {
		t.footprints[id] = f
	}
}

// beginFootprints runs at the raise to feature level 9.
func (s *State) beginFootprints() {
	all := footprint.Everything()
	for _, info := range s.Sessions() {
		s.putFootprint(info.ID, all)
	}
}

func (w *checkpointWriter) footprints(t *tables) {
	w.begin(sectionFootprints)
	for _, id := range slices.Sorted(maps.Keys(t.footprints)) {
		f := t.footprints[id]
		w.put = writing(w.put).session(&id).footprint(&f).data
		w.next()
	}
}

func (l *loader) loadFootprint() {
	id, f := proto.SessionID(l.u64()), loadValue(l, codec.footprint)
	ok := l.level >= 9 && id > l.footprinted && l.HasSession(id) && f.Ranges() > 0
	l.check(ok, "a footprint out of order or range")
	if l.footprinted = id; l.err == nil {
		l.putFootprint(id, f)
	}
}
