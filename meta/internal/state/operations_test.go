package state

import (
	"go/ast"
	"reflect"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/clonetag"
	"github.com/distrifs/distrifs/proto"
)

// allSamples has a command for each op code. samples has only those of commands.golden.
func allSamples() []Command {
	return slices.Concat(samples(), quotaSamples(), blockMapSamples(), snapshotSamples(), trashSamples(), fenceSamples(), mirrorSamples(), unsyncedSamples(), deferredSamples(), rewriteSamples(), []Command{
		&MarkReserving{Inode: 2},
		timedSchedule(),
		tieredPolicy(),
		&DissolveVolume{Volume: 1},
		&SetSnapshotAccess{Volume: 1, Closed: true},
		&AdoptClone{Tag: clonetag.Tag{Inode: 2, Index: 3, Serial: 4}, Replaces: 5, Version: 6, Chain: abc},
		&MarkChanged{Chunks: []ChangedChunk{{Chunk: 2, Intact: 3}}},
		&AcceptChanged{Chunks: []proto.ChunkID{2}},
		&SetComparison{Next: 2, Incomplete: true, Finished: Time{3, 4}},
		divergenceOf(7),
		&MarkUnfenced{Chunks: []UnfencedChunk{{Chunk: 2, Version: 3, Inode: 4}}},
		sampleAges(),
		&SetCacheEpoch{Epoch: 1<<63 | 5},
	})
}

// A command that embeds another would silently inherit a method that it lacks.
func TestEveryCommandTypeIsDescribed(t *testing.T) {
	methods := map[string][]string{}
	eachFunction(t, func(_, receiver string, decl *ast.FuncDecl) {
		methods[receiver] = append(methods[receiver], decl.Name.Name)
	})
	inTable := map[string]bool{}
	for _, row := range operations {
		if row.create != nil {
			inTable[reflect.TypeOf(row.create()).Elem().Name()] = true
		}
	}
	for name, declared := range methods {
		if !inTable[name] && (slices.Contains(declared, "Op") || slices.Contains(declared, "apply")) {
			t.Errorf("%s has no row in operations", name)
		}
	}
	for name := range inTable {
		for _, method := range []string{"Op", "Encode", "fields", "apply"} {
			if !slices.Contains(methods[name], method) {
				t.Errorf("%s does not declare %s", name, method)
			}
		}
	}
}

func TestEveryOperationHasASample(t *testing.T) {
	sampled := map[Op]bool{}
	for _, c := range allSamples() {
		sampled[c.Op()] = true
	}
	for op, row := range operations {
		if described := row.create != nil; described != sampled[Op(op)] {
			t.Errorf("op code %d: has a row: %v, has a sample: %v", op, described, sampled[Op(op)])
		}
	}
}

// A master of the previous release could not replay the command.
func TestCommandsFailBelowTheirFeatureLevel(t *testing.T) {
	for _, c := range allSamples() {
		rule := operations[c.Op()].level
		if rule.first == 1 {
			continue
		}
		f := newFixture(t)
		f.ok(&RaiseFeatureLevel{Level: rule.first - 1})
		f.make(root, top, "file", typeFile|0o666)
		before := f.Hash()
		if kind := f.execute(c).Kind; kind == proto.OK || kind != proto.Invalid && !rule.inApply || f.Hash() != before {
			t.Errorf("%T at level %d: %v", c, rule.first-1, kind)
		}
	}
}

func TestDescribingACommandDoesNotAllocate(t *testing.T) {
	buffer := make([]byte, 0, 1024)
	for _, c := range samples() {
		if n := testing.AllocsPerRun(10, func() { c.Encode(buffer); EffectsOf(c) }); n > 0 {
			t.Errorf("%T: %v allocations", c, n)
		}
	}
}
