package state

import (
	"encoding/hex"
	"testing"

	"github.com/distrifs/distrifs/proto"
)

func TestGoldenCacheEpoch(t *testing.T) {
	f := newFixture(t)
	set := &SetCacheEpoch{Epoch: 0x8877665544332211}
	f.want(proto.Invalid, set)
	f.ok(&RaiseFeatureLevel{Level: 15})
	f.ok(set)
	op, payload := Record(set)
	golden(t, "testdata/cacheepoch.golden", append(hex.AppendEncode(nil, append([]byte{byte(op)}, payload...)), '\n'))
	golden(t, "testdata/checkpoint18-cacheepoch.golden", checkpointOf(t, f.State))
	if got := reload(t, f.State).CacheEpoch(); got != set.Epoch {
		t.Errorf("loaded epoch %x, want %x", got, set.Epoch)
	}
}

func TestRestoreEndsTheCacheEpoch(t *testing.T) {
	f := newFixture(t)
	f.ok(&RaiseFeatureLevel{Level: 15})
	f.ok(&SetCacheEpoch{Epoch: 7})
	epoch := f.Config().Epoch + 1<<20
	f.ok(&BeginEpoch{Epoch: epoch})
	if f.ok(&Restore{Epoch: epoch, Pending: true}); f.CacheEpoch() != 0 {
		t.Errorf("epoch %d has outlasted a restore", f.CacheEpoch())
	}
}
