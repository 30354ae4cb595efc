package state

import (
	"bytes"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func atLevel2(t *testing.T) *fixture {
	f := everything(t)
	f.ok(&RaiseFeatureLevel{Level: 2})
	return f
}

func TestCheckpointFormatFollowsFeatureLevel(t *testing.T) {
	if format := checkpointOf(t, everything(t).State)[len(checkpointMagic)]; format != 6 {
		t.Errorf("level 1 writes format %d, which prevents a rollback", format)
	}
	f := atLevel2(t)
	golden(t, "testdata/checkpoint7.golden", checkpointOf(t, f.State))
	if r := f.Apply(0, &RaiseFeatureLevel{Level: 1}); r.Kind != proto.Invalid {
		t.Errorf("lowering the level: %v", r.Kind)
	}
	if level := reload(t, f.State).FeatureLevel(); level != 2 {
		t.Errorf("level %d after loading", level)
	}
}

func TestUnsupportedFeatureLevelIsNotLoaded(t *testing.T) {
	raise := &RaiseFeatureLevel{Level: proto.SupportedLevels().Max + 1}
	if _, err := Decode(raise.Op(), raise.Encode(nil)); err == nil {
		t.Error("the log record was decoded")
	}
	f := newFixture(t)
	f.Apply(0, raise)
	if _, err := Load(bytes.NewReader(checkpointOf(t, f.State))); proto.KindOf(err) != proto.NewerFormat {
		t.Errorf("loading the checkpoint: %v", err)
	}
}
