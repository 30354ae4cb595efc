package state

import (
	"flag"
	"testing"

	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/proto"
)

func TestMain(m *testing.M) {
	if flag.Parse(); flag.Lookup("test.bench").Value.String() == "" {
		commonPages = 2 // so that a block that is looked for in the wrong arena is not found
	}
	invarianttest.Main(m)
}

// Each case changes the state as a faulty command might, and the next audit must notice.
func TestAuditFindsBrokenInvariants(t *testing.T) {
	for want, damage := range map[string]func(s *State, file, chunk uint32){
		"usage of volume 0":            func(s *State, _, _ uint32) { s.usage.counters[0].total.Bytes++ },
		"index of uncommitted chunks":  func(s *State, _, chunk uint32) { s.transient.uncommitted.put(chunk, true) },
		"index of used orphans":        func(s *State, file, _ uint32) { s.transient.usedOrphans.put(file, true) },
		"link count says 2":            func(s *State, file, _ uint32) { s.inodes.mut(file).nlink++ },
		"generation of inode":          func(s *State, file, _ uint32) { s.auditor.inodes[file].generation++ },
		"change counter of inode":      func(s *State, file, _ uint32) { s.openUnseen(file).putChange(1) },
		"its change counter did not":   func(s *State, file, _ uint32) { s.openUnseen(file).putMode(typeFile) },
		"generation of chunk":          func(s *State, _, chunk uint32) { s.auditor.chunks[chunk].generation++ },
		"fell from 2 to 1":             func(s *State, _, chunk uint32) { s.chunks.mut(chunk).version-- },
		"its version is still 2":       func(s *State, _, chunk uint32) { s.setChain(chunk, []proto.NodeID{1, 4}) },
		"2 references, but counts 1":   func(s *State, file, chunk uint32) { s.open(file); s.chunks.mut(chunk).inode-- },
		"inode slot 2 changed in snap": func(s *State, file, _ uint32) { e := s.openUnseen(file); e.countChange(); e.putMode(typeFile) },
		"slot 2 changed in snapshot":   func(s *State, file, _ uint32) { s.openUnseen(file).truncateChunks(0, nil) },
		"slot 1 changed in snapshot": func(s *State, _, _ uint32) {
			entry, _ := s.findEntry(proto.RootInode.Slot(), []byte("file"))
			s.arenaOf(proto.RootInode.Slot()).mut(entry)[entryHead] = 'p'
		},
	} {
		t.Run(want, func(t *testing.T) {
			f := newFixture(t)
			f.ok(&RaiseFeatureLevel{Level: 11})
			file := f.make(root, proto.RootInode, "file", typeFile|0o644)
			chunk := f.ok(&AssignChunks{Header: f.header(root), Inode: file, Chains: [][]proto.NodeID{{1, 2, 3}}}).Chunks[0].ID
			f.ok(&Commit{Header: f.header(root), Inode: file, Size: 10, Chunks: []proto.ChunkID{chunk}})
			f.ok(&SetChain{Chunk: chunk, From: 1, To: 2, Chain: []proto.NodeID{1, 2}})
			f.ok(&CreateSnapshot{Name: "daily", Now: f.now})
			damage(f.State, file.Slot(), chunk.Slot())
			invarianttest.Fires(t, want, func() { f.Apply(0, &Reap{}) })
		})
	}
}
