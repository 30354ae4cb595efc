package state

import (
	"encoding/hex"
	"reflect"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

func mirrorSamples() []Command {
	peer := uuid.UUID{1, 15: 2}
	return []Command{
		&SetMirror{Session: 1, Mirror: Mirror{
			Volume: 1, PeerCluster: peer, PeerVolume: 7, Version: 1, Role: MirrorTarget, Peer: "main:/db", Base: 1,
			SourceUUID: uuid.UUID{3, 15: 4}, Time: Time{Sec: 1_800_000_000, Nsec: 5}, Seconds: 300, Keep: 30, Fault: "full", Round: "\x28\x09",
		}},
		&SetMirror{Mirror: Mirror{Volume: 1, PeerCluster: peer, PeerVolume: 8, Version: 1, Role: MirrorSource, Peer: "far:/db", Base: 1, Next: 2}},
	}
}

// withMirrors has a locked target at /v, in a round, which is also a source. Its snapshots 1 and 2 have
// an immutable file that has since lost its flag.
func withMirrors(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 11})
	dir := f.make(root, top, "v", typeDir|0o777)
	file := f.make(root, dir, "f", typeFile|0o666)
	f.ok(&MakeVolume{Directory: dir})
	f.ok(&SetFlags{Header: f.header(root), Inode: file, Flags: proto.Immutable})
	for _, name := range []string{"a", "b"} {
		f.ok(&ReadySnapshot{ID: f.ok(&CreateSnapshot{Volume: 1, Name: name}).Snapshot})
	}
	f.ok(&SetFlags{Header: f.header(root), Inode: file})
	f.ok(&OpenSession{})
	f.ok(&SetVolumeLock{Volume: 1, Session: 1, Locked: true})
	for _, c := range mirrorSamples() {
		f.ok(c)
	}
	return f
}

func TestGoldenMirrors(t *testing.T) {
	var text []byte
	for _, c := range mirrorSamples() {
		op, payload := Record(c)
		text = append(hex.AppendEncode(text, append([]byte{byte(op)}, payload...)), '\n')
		if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%T came back as %+v, %v", c, got, err)
		}
	}
	golden(t, "testdata/mirrors.golden", text)
	f := withMirrors(t)
	golden(t, "testdata/checkpoint15-mirrors.golden", checkpointOf(t, f.State))
	loaded := reload(t, f.State)
	attr, live, kind := loaded.LocatePath(1, 1, []byte("f"))
	if !slices.Equal(loaded.Mirrors(), f.Mirrors()) || kind != proto.OK || attr.Flags != proto.Immutable || loaded.Flags(live) != 0 {
		t.Errorf("a checkpoint has %v and %+v: %v", loaded.Mirrors(), attr, kind)
	}
	if !loaded.LockedAgainst(live, 2) || loaded.LockedAgainst(live, 1) {
		t.Error("a checkpoint has lost who may change the target")
	}
}

func TestMirrorsNeedLevel11(t *testing.T) {
	withSchedules(t).want(proto.Invalid, &SetMirror{Session: 1, Mirror: Mirror{Volume: 1, Version: 1, Role: MirrorTarget}})
}

func TestTargetStaysReadOnlyUntilItIsPromoted(t *testing.T) {
	f := withMirrors(t)
	_, file, _ := f.LocatePath(1, 1, []byte("f"))
	next := func(i int, session proto.SessionID, role MirrorRole) *SetMirror {
		c := &SetMirror{session, f.Mirrors()[i]}
		c.Version, c.Role = c.Version+1, role
		return c
	}
	f.ok(mirrorSamples()[0]) // a repetition
	late := next(0, 1, MirrorTarget)
	late.Round = ""
	f.ok(next(0, 1, MirrorTarget))
	f.want(proto.Stale, late)
	f.want(proto.NotPermitted, next(0, 2, MirrorTarget))
	for _, role := range []MirrorRole{MirrorNone, MirrorSource, MirrorPromoted} {
		f.want(proto.NotPermitted, next(0, 1, role))
	}
	f.want(proto.Busy, next(1, 1, MirrorTarget))
	f.want(proto.Busy, &CreateSnapshot{Volume: 1, Name: "mixed"})
	f.want(proto.Busy, &DeleteSnapshot{ID: 2})
	f.ok(next(1, 0, MirrorNone))
	f.ok(&DeleteSnapshot{ID: 2})

	f.ok(next(0, 0, MirrorPromoting))
	f.want(proto.NotPermitted, next(0, 1, MirrorPromoted))
	if !f.LockedAgainst(file, 1) {
		t.Error("the mirror can write to a target that is being promoted")
	}
	f.ok(&SetVolumeLock{Volume: 1, Session: 1, Locked: true})
	f.want(proto.NotPermitted, next(0, 1, MirrorTarget))
	f.ok(next(0, 1, MirrorPromoted))
	f.ok(&EndSession{Session: 1})
	if f.LockedAgainst(file, 2) {
		t.Error("a promoted target is read-only")
	}
	f.want(proto.Busy, &DeleteSnapshot{ID: 1})
}

func TestNoSnapshotAroundATargetDuringARound(t *testing.T) {
	f := withMirrors(t)
	f.ok(&CreateSnapshot{Name: "in an old log"})
	f.ok(&RaiseFeatureLevel{Level: 16})
	f.want(proto.Busy, &CreateSnapshot{Name: "around"})
	_, beside := f.volumeAt(top, "beside")
	f.ok(&CreateSnapshot{Volume: beside, Name: "beside"})
}
