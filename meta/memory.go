package meta

import (
	"bytes"
	"context"
	"encoding/binary"
	"time"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/meta/internal/quota"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// memoryKey names the record of the members' memory: an id and the bytes for each, little-endian in
// 8 bytes each. It tells a new leader of the members that are down, which must be able to return.
const memoryKey = "memory"

// masterMemory is the memory of one master.
type masterMemory struct {
	address string
	bytes   int64 // 0: unknown
}

// smallestMaster returns the member with the least memory, and the record of all. A member that has
// not reported has what the logged record says.
func smallestMaster(members []consensus.MemberState, logged []byte) (smallest masterMemory, record []byte) {
	le, known := binary.LittleEndian, map[uint64]int64{}
	for ; len(logged) >= 16; logged = logged[16:] {
		known[le.Uint64(logged)] = int64(le.Uint64(logged[8:]))
	}
	for _, m := range members {
		memory := m.Report.GetMemoryBytes()
		if memory <= 0 {
			memory = known[m.ID]
		}
		if memory <= 0 {
			continue
		}
		record = le.AppendUint64(le.AppendUint64(record, m.ID), uint64(memory))
		if smallest.bytes == 0 || memory < smallest.bytes {
			smallest = masterMemory{m.Address, memory}
		}
	}
	if len(members) == 1 {
		return masterMemory{bytes: smallest.bytes}, nil
	}
	return smallest, record
}

// followMemory sets the limit on the state before the term serves, and keeps it up to date.
func (t *term) followMemory(cfg *Config) {
	t.limitMemory()
	t.tasks.Go(func(ctx context.Context) {
		syncx.Every(ctx, time.Second, nil, func() {
			if record, changed := t.limitMemory(); changed && t.store.FeatureLevel() >= proto.FeatureLevel17 {
				if _, err := t.store.Propose(&state.PutRecords{Records: []state.KeyValue{{Key: memoryKey, Value: record}}}); err != nil {
					cfg.Logger.Debug("cannot log the memory of the masters", "error", err)
				}
			}
			t.collector.YieldToMemory(ctx)
		})
	})
}

func (t *term) limitMemory() (record []byte, changed bool) {
	records, _ := t.store.Records()
	logged := records.Get(memoryKey)
	smallest, record := smallestMaster(t.store.Group().Node().View().Members, logged)
	t.smallest.Store(&smallest)
	t.store.SetMemory(smallest.bytes)
	return record, !bytes.Equal(record, logged)
}

// freeMemory precedes a refusal, so that a deletion makes room at once.
func (t *term) freeMemory(ctx context.Context) {
	t.settleUsage(ctx, 0)
	t.collector.YieldToMemory(ctx)
}

// memoryStatus returns nil if there is no limit.
func (t *term) memoryStatus() *pb.MetadataMemory {
	used, limit := t.store.Memory()
	if limit == store.NoLimit {
		return nil
	}
	smallest := t.smallest.Load()
	m := &pb.MetadataMemory{
		UsedBytes: used, LimitBytes: uint64(limit), HeavyLimitBytes: limit.ForHeavy(),
		Master: smallest.address, MasterBytes: uint64(smallest.bytes),
	}
	t.store.Read(func(st *state.State) {
		user, volume := state.Heaviest(st)
		m.User, m.UserBytes = user.ID, user.Bytes
		m.Volume, m.Path, m.VolumeBytes = volume.ID, printable.Valid(quota.PathOf(st, volume.ID, nil)), volume.Bytes
	})
	return m
}
