package state

import (
	"encoding/hex"
	"reflect"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func fenceSamples() []Command {
	return []Command{&SetFence{Required: 2, Issued: 1}, &SetSchedule{Volume: 1, Seconds: 3600, Keep: 24}, &SetVolumeLock{Volume: 1, Session: 1, Locked: true}}
}

// withSchedules has a fence that is being raised, schedules of the root and of volume 1 at /v, and a
// lock of that volume.
func withSchedules(t *testing.T) *fixture {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 10})
	f.ok(&MakeVolume{Directory: f.make(root, top, "v", typeDir|0o777)})
	f.ok(&OpenSession{})
	for _, c := range append(fenceSamples(), &SetSchedule{Volume: 1, Seconds: 60, Keep: 5}, &SetSchedule{Seconds: 86400, Keep: 7}) {
		f.ok(c)
	}
	return f
}

func TestGoldenFenceAndSchedules(t *testing.T) {
	for i, want := range []string{"64" + "02000000" + "01000000", "65" + "01000000" + "100e0000" + "18000000", "66" + "01000000" + "0100000000000000" + "01"} {
		c := fenceSamples()[i]
		op, payload := Record(c)
		if got := hex.EncodeToString(append([]byte{byte(op)}, payload...)); got != want {
			t.Errorf("%T is %s, want %s", c, got, want)
		}
		if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
			t.Errorf("%T came back as %+v, %v", c, got, err)
		}
	}
	f := withSchedules(t)
	golden(t, "testdata/checkpoint14-schedules.golden", checkpointOf(t, f.State))
	if loaded := reload(t, f.State); loaded.Fence() != f.Fence() || !loaded.HoldsVolumeLock(1, 1) || !slices.Equal(loaded.Schedules(), f.Schedules()) {
		t.Errorf("a checkpoint has %v and %v", loaded.Fence(), loaded.Schedules())
	}
}

func TestFenceOnlyRises(t *testing.T) {
	f := withSchedules(t)
	for _, c := range []*SetFence{{1, 1}, {2, 0}, {2, 3}} {
		f.want(proto.Invalid, c)
	}
	f.ok(&BeginEpoch{Epoch: f.config.Epoch + 1})
	f.ok(&Restore{Epoch: f.config.Epoch, Pending: true})
	f.ok(&Restore{Epoch: f.config.Epoch})
	if got := reload(t, f.State).Fence(); got != (SetFence{2 + fencesLost, 2 + fencesLost}) {
		t.Errorf("after a restore: %v", got)
	}
}

func TestSchedulesAreBoundedAndGoWithTheirVolume(t *testing.T) {
	f := withSchedules(t)
	f.want(proto.Invalid, &SetSchedule{Volume: 1, Keep: 1})
	f.want(proto.NotFound, &SetSchedule{Volume: 2, Seconds: 1, Keep: 1})
	f.want(proto.NotFound, &SetSchedule{Volume: 1, Seconds: 1})
	f.ok(&SetSchedule{Volume: 1, Seconds: 60})
	f.ok(&SetSchedule{Volume: 1, Seconds: 3600, Keep: 2})
	if got := f.SchedulesOf(1); !slices.Equal(got, []SetSchedule{{Volume: 1, Seconds: 3600, Keep: 2}}) {
		t.Errorf("after a removal and a change: %v", got)
	}
	for seconds := range uint32(MaxVolumeSchedules - 1) {
		f.ok(&SetSchedule{Volume: 1, Seconds: 1 + seconds, Keep: 1})
	}
	f.want(proto.NoSpace, &SetSchedule{Volume: 1, Seconds: 100, Keep: 1})
	f.ok(&Unlink{Header: f.header(root), Parent: top, Name: []byte("v"), Dir: true})
	if got := reload(t, f.State).Schedules(); !slices.Equal(got, []SetSchedule{{Seconds: 86400, Keep: 7}}) {
		t.Errorf("after the volume was removed: %v", got)
	}
}

func timedSchedule() *SetSchedule {
	return &SetSchedule{Volume: 1, Seconds: 86400, Keep: 7, Minute: 150, Zone: "Europe/Berlin"}
}

func TestGoldenTimedSchedule(t *testing.T) {
	c := timedSchedule()
	op, payload := Record(c)
	if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
		t.Errorf("it came back as %+v, %v", got, err)
	}
	golden(t, "testdata/timedschedule.golden", append(hex.AppendEncode(nil, append([]byte{byte(op)}, payload...)), '\n'))

	f := withSchedules(t)
	f.want(proto.Invalid, c)
	f.ok(&RaiseFeatureLevel{Level: 13})
	f.ok(c)
	golden(t, "testdata/checkpoint17-timedschedule.golden", checkpointOf(t, f.State))
	if got := reload(t, f.State).Schedules(); !slices.Contains(got, *c) || !slices.Equal(got, f.Schedules()) {
		t.Errorf("a checkpoint has %v", got)
	}
}
