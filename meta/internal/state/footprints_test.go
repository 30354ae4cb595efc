package state

import (
	"bytes"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
)

func slotsOf(inodes ...proto.InodeID) footprint.Set { return footprint.SetOf(inodes) }

func footprintSamples() []Command {
	return []Command{
		&SetFootprint{Session: 5, Grow: true, Footprint: footprint.Footprint{slotsOf(1, 2, 9), nil, slotsOf(1 << 30)}},
		&SetFootprint{Session: 1 << 40},
	}
}

// withFootprints has session 1 from before the raise, 2 with a footprint, and 3 without one.
func withFootprints(t *testing.T) *fixture {
	f := newLevel8(t)
	f.ok(&OpenSession{Client: "old"})
	f.ok(&RaiseFeatureLevel{Level: 9})
	id := f.ok(&OpenSession{Client: "busy"}).Session
	f.ok(&OpenSession{Client: "idle"})
	f.ok(&RaiseFeatureLevel{Level: 9}) // changes nothing
	f.ok(&SetFootprint{Session: id, Grow: true, Footprint: footprint.Footprint{slotsOf(77)}})
	f.ok(&SetFootprint{Session: id, Footprint: footprint.Footprint{slotsOf(1, 5), slotsOf(7)}})
	f.ok(&SetFootprint{Session: id, Grow: true, Footprint: footprint.Footprint{slotsOf(2), nil, slotsOf(7)}})
	return f
}

func TestFootprintsSurviveACheckpoint(t *testing.T) {
	f := withFootprints(t)
	image := checkpointOf(t, f.State)
	golden(t, "testdata/checkpoint13-footprints.golden", image)
	for _, s := range []*State{f.State, reload(t, f.State)} {
		for i, want := range []footprint.Footprint{footprint.Everything(), {slotsOf(1, 2, 5), slotsOf(7), slotsOf(7)}, {}} {
			if got := s.Footprint(proto.SessionID(i + 1)); !got.Equal(want) {
				t.Errorf("session %d has %v, want %v", i+1, got, want)
			}
		}
	}
	for i := len(image) - 130; i < len(image); i++ { // the new section, under right checksums
		damaged := slices.Clone(image)
		damaged[i] ^= 1 << (i % 3)
		reseal(damaged)
		tryImage(t, damaged)
	}
}

func TestFootprintsNeedLevel9(t *testing.T) {
	f := newLevel8(t)
	id := f.ok(&OpenSession{}).Session
	if f.want(proto.Invalid, &SetFootprint{Session: id}); !f.Footprint(id).Equal(footprint.Everything()) {
		t.Errorf("at level 8 a session may hold only %v", f.Footprint(id))
	}
}

func TestMalformedFootprintsAreRefused(t *testing.T) {
	var scattered []proto.InodeID
	for i := range footprint.MaxRanges + 1 {
		scattered = append(scattered, proto.InodeID(2*i))
	}
	for _, set := range []footprint.Set{{{First: 2, Last: 1}}, append(slotsOf(5), slotsOf(3)...), slotsOf(scattered...)} {
		c := &SetFootprint{Session: 1, Footprint: footprint.Footprint{set}}
		if _, err := Decode(c.Op(), c.Encode(nil)); err == nil {
			t.Errorf("decoded %d ranges, from %v", len(set), set[0])
		}
	}
}

func TestFootprintsAreBoundedAndEndWithTheirSessions(t *testing.T) {
	f := withFootprints(t)
	want, snapshot := checkpointOf(t, f.State), f.Snapshot()
	for i := range proto.InodeID(footprint.MaxRanges + 5) {
		f.ok(&SetFootprint{Session: 3, Grow: true, Footprint: footprint.Footprint{slotsOf(2 * i)}})
	}
	if got := f.Footprint(3).Ranges(); got != footprint.MaxRanges {
		t.Errorf("%d ranges", got)
	}
	f.limits.footprintRanges = 9
	f.ok(&SetFootprint{Session: 3, Footprint: footprint.Footprint{slotsOf(2, 4, 6)}})
	if got := f.Footprint(3); !got.Equal(footprint.Footprint{slotsOf(2, 3, 4, 5, 6)}) {
		t.Errorf("beyond the limit of all sessions: %v", got)
	}
	f.ok(&EndSession{Session: 1})
	f.ok(&ExpireSession{Session: 2})
	f.ok(&EndSession{Session: 3})
	if f.want(proto.SessionExpired, &SetFootprint{Session: 3}); len(f.footprints)+f.footprintRanges != 0 {
		t.Errorf("%d footprints with %d ranges are left", len(f.footprints), f.footprintRanges)
	}
	var written bytes.Buffer
	if _, err := snapshot.WriteTo(&written); err != nil || !bytes.Equal(written.Bytes(), want) {
		t.Errorf("a snapshot changed: %v", err)
	}
}
