package state

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func atLevel4(t *testing.T) *fixture {
	f := restored(t)
	commands := []Command{
		&Timeouts{Lease: 10 * time.Second, Session: 30 * time.Second, DeadAfter: 9 * time.Second},
		&SetSilence{Sessions: []Silence{{f.Sessions()[1].ID, 1500}, {Session: 1 << 62, Millis: 1}}},
	}
	for _, c := range commands {
		if r := f.Apply(0, c); r.Kind != proto.Invalid {
			t.Errorf("%T below feature level 4: %v", c, r.Kind)
		}
	}
	f.ok(&RaiseFeatureLevel{Level: 4})
	for _, c := range commands {
		f.ok(c)
	}
	return f
}

func TestTimeoutsAndSilenceSurviveACheckpoint(t *testing.T) {
	f := atLevel4(t)
	image := checkpointOf(t, f.State)
	golden(t, "testdata/checkpoint9.golden", image)
	loaded := reload(t, f.State)
	sessions := loaded.Sessions()
	if loaded.Timeouts() != f.Timeouts() || sessions[0].Silence != 0 || sessions[1].Silence != 1500*time.Millisecond {
		t.Errorf("loaded %+v and %+v", loaded.Timeouts(), sessions)
	}
	if r := f.Apply(0, &Timeouts{Lease: -1, Session: 1, DeadAfter: 1}); r.Kind != proto.Invalid {
		t.Errorf("a negative lease time: %v", r.Kind)
	}
	for i := len(image) - 80; i < len(image); i++ { // the two sections, under right checksums
		image := checkpointOf(t, f.State)
		image[i] ^= 0x80
		reseal(image)
		tryImage(t, image)
	}
}
