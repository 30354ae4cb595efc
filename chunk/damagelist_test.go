package chunk

import (
	"context"
	"encoding/hex"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

func TestAStartRemembersCorruptReplicas(t *testing.T) {
	const at = 2 * blockSize
	mem := disk.NewMem()
	s := openStore(t, testOptions(mem, "/data"))
	for n := 1; n <= 3; n++ {
		must(t, write(s, testChunk(n), 1, 0, make([]byte, 3*blockSize), true))
	}
	must(t, s.settle(0, 1))
	for n := 2; n <= 3; n++ {
		flip(t, mem, chunkFile(n), at)
		_, err := read(t, s, testChunk(n), 1, at, 1)
		wantKind(t, "read", err, proto.DataCorrupt)
	}
	restart := func(want ...proto.ChunkID) {
		t.Helper()
		stopped, stop := context.WithCancel(t.Context())
		stop()
		s.persistDamage(stopped, s.folders[0])
		s.abandon()
		mem = mem.CrashClone(1)
		s = openStore(t, testOptions(mem, "/data"))
		if got := bad(s); !slices.Equal(got, want) {
			t.Errorf("reported as bad: %v, want %v", got, want)
		}
	}
	damageOnDisk := func(n int) { // flip does not sync
		must(t, disk.ReplaceFile(mem, chunkFile(n), contentOf(t, mem, chunkFile(n)), 0o644))
	}
	damageOnDisk(2)
	damageOnDisk(3)
	restart(2, 3)
	const golden = "44465344414d47310200000000000000020000000000000003000000000000000200000000000000e9130b74"
	if got := hex.EncodeToString(contentOf(t, mem, "/data/"+damageName)); got != golden {
		t.Errorf("the file is %s, want %s", got, golden)
	}

	flip(t, mem, chunkFile(2), at) // repaired by hand
	damageOnDisk(2)
	restart(3)
	restart(3)
}
