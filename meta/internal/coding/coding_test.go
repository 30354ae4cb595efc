package coding

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/health"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The jobs are tested with a whole master, in package meta.

func TestRepairOfAShard(t *testing.T) {
	const v = proto.FirstShardVersion + 1
	up := func(held registry.Replica) registry.Member {
		return registry.Member{Alive: true, Connected: true, Known: true, Gone: -1, Holds: held}
	}
	good, dead := up(registry.Replica{Version: v}), registry.Member{Silence: time.Hour, Gone: -1}
	m := &Manager{cfg: Config{DeadAfter: 10 * time.Second, Delay: time.Minute}}
	for name, test := range map[string]struct {
		shard, other registry.Member
		want         Task
	}{
		"good":                     {good, good, None},
		"lagging":                  {up(registry.Replica{Version: v - 1}), good, Verify},
		"unclean":                  {up(registry.Replica{Version: v, Unclean: true}), good, Verify},
		"unclean and needed":       {up(registry.Replica{Version: v, Unclean: true}), dead, Verify},
		"corrupt":                  {up(registry.Replica{Version: v, Corrupt: true}), good, Rebuild},
		"absent":                   {up(registry.Replica{}), good, Rebuild},
		"on a failed disk":         {up(registry.Replica{Version: v, Failing: true}), dead, Rebuild},
		"unclean on a failed disk": {up(registry.Replica{Version: v, Unclean: true, Failing: true}), dead, Rebuild},
		"not reported yet":         {registry.Member{Alive: true, Connected: true, Gone: -1}, good, None},
		"within the repair delay":  {registry.Member{Silence: time.Minute, Gone: time.Second}, good, None},
		"dead":                     {dead, good, Rebuild},
		"dead, as is another":      {dead, dead, None},
	} {
		coding := &state.Coding{Layout: state.Layout{Data: 2, Parity: 1}, Shards: []state.Shard{{Version: v}, {Version: v}, {Version: v}}}
		h := health.Shards{Chunk: state.Chunk{Coding: coding}, Members: []registry.Member{test.shard, test.other, good}}
		if got := m.repairOf(h, 0); got != test.want {
			t.Errorf("%s: task %d, want %d", name, got, test.want)
		}
	}
}

func TestIdleTimes(t *testing.T) {
	var idle idleTimes
	began := time.Now()
	for id := range proto.ChunkID(3) {
		idle.observe(id, began)
	}
	idle.sweep()
	idle.observe(0, began)
	idle.observe(1, began)
	idle.sweep()
	idle.forget([]proto.ChunkID{1})
	for id, want := range []time.Duration{time.Hour, 0, 0} {
		if got := idle.observe(proto.ChunkID(id), began.Add(time.Hour)); got != want {
			t.Errorf("chunk %d has been idle for %v, want %v", id, got, want)
		}
	}
}

func TestAnswerForOtherShardsIsNotLogged(t *testing.T) {
	shards := []state.Shard{{ID: 1}, {ID: 2}}
	for _, answer := range []*pb.Coding{nil, {Shards: []*pb.Shard{{Chunk: 1}}}, {Shards: []*pb.Shard{{Chunk: 2}, {Chunk: 1}}}} {
		if c, err := commitOf(shards, answer); proto.KindOf(err) != proto.Malformed {
			t.Errorf("%v gives %+v, %v", answer, c, err)
		}
	}
}
