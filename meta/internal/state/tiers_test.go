package state

import (
	"encoding/hex"
	"reflect"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func tieredPolicy() *SetPolicy {
	return &SetPolicy{Inode: proto.RootInode, Policy: proto.Policy{
		Replicas: 3, MinReplicas: 2, Spread: proto.SpreadRack, After: time.Hour, Label: "ssd", ColdLabel: "hdd",
	}}
}

func TestGoldenTieredPolicy(t *testing.T) {
	c := tieredPolicy()
	op, payload := Record(c)
	if got, err := Decode(op, payload); err != nil || !reflect.DeepEqual(got, c) {
		t.Errorf("it came back as %+v, %v", got, err)
	}
	stored := writing(nil).storedPolicy(&c.Policy).data
	golden(t, "testdata/tieredpolicy.golden", []byte(hex.EncodeToString(append([]byte{byte(op)}, payload...))+"\n"+hex.EncodeToString(stored)+"\n"))

	f := withSchedules(t)
	f.want(proto.Invalid, c)
	f.ok(&RaiseFeatureLevel{Level: 15})
	f.ok(c)
	if got := reload(t, f.State).DefaultPolicy(); got != c.Policy {
		t.Errorf("a checkpoint has %v", got)
	}
}

func TestTierFollowsTheHolders(t *testing.T) {
	tables := tables{sites: map[proto.NodeID]proto.Site{
		1: {Labels: []string{"ssd"}}, 2: {Labels: []string{"hdd"}}, 3: {Labels: []string{"hdd", "ssd"}},
	}}
	for want, chains := range map[Tier][][]proto.NodeID{Fast: {{1}, {1, 3, 4}, {4}}, Cold: {{2}, {2, 3, 4}}, Mixed: {{1, 2}}} {
		for _, chain := range chains {
			if got := tables.tierOf(&Chunk{Chain: chain, Policy: tieredPolicy().Policy}); got != want {
				t.Errorf("%v is %v, want %v", chain, got, want)
			}
		}
	}
}

func TestAReflinkDoesNotMoveAnotherFileToAColdTier(t *testing.T) {
	if tiered := tieredPolicy().Policy; compareStrength(tiered.FastTier(), tiered) <= 0 {
		t.Error("the tiered policy is not the weaker one")
	}
}
