package replica_test

import (
	"context"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/replica"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A file that is cut short under the scrub is a lost replica; its disk and the others stay in
// service.
func TestScrubOfAFileThatIsBeingCutShort(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(1), 1, 0, make([]byte, 600_000), true))
	Must(t, s.Sync(Chunk(1), 1))
	Must(t, s.Replicas().SyncIdle(0, 1))
	reads := 0
	found, err := s.Replicas().Find(1).Verify(make([]byte, replica.CopyPiece), func(int) bool {
		if reads++; reads == 3 { // it has read the table, and verified a piece
			f, err := mem.OpenFile(ChunkFile(1), os.O_RDWR, 0)
			Must(t, err)
			Must(t, f.Truncate(replica.CopyPiece))
			Must(t, f.Close())
		}
		return true
	})
	if !found || err == nil || !s.Replicas().Find(1).IsLost() {
		t.Errorf("found %v, %v", found, err)
	}
	if err := s.Volumes()[0].Writable(); err != nil {
		t.Errorf("the disk is out of service: %v", err)
	}
}

// Writes and reads go on while the scrub runs, and it takes none of them for damage.
func TestScrubUnderWrites(t *testing.T) {
	s := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
	const chunks = 4
	for n := range chunks {
		Must(t, Write(s, Chunk(n), 1, 0, make([]byte, 300_000), true))
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() {
		defer close(done)
		buffer := make([]byte, replica.VerifyPiece)
		for ctx.Err() == nil {
			for n := range chunks {
				if found, err := s.Replicas().Find(proto.ChunkID(n)).Verify(buffer, func(int) bool { return true }); found || err != nil {
					t.Errorf("chunk %d: %v", n, err)
				}
				runtime.Gosched() // on one thread, each write would otherwise wait for a preemption
			}
		}
	}()
	random := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		off, n := RandomRange(random)
		Must(t, Write(s, Chunk(random.IntN(chunks)), 1, off, RandomBytes(random, n), false))
		if random.IntN(10) == 0 {
			Must(t, s.Zero(Chunk(random.IntN(chunks)), 1, 0, off, uint64(n), false))
		}
		if random.IntN(50) == 0 {
			Must(t, s.Replicas().SyncIdle(0, 1))
			CloseAll(s)
		}
	}
	cancel()
	<-done
}

func TestAReplicaIsVerifiedAtOnce(t *testing.T) {
	mem := disk.NewMem()
	s := OpenJoined(t, DirOptions(mem, "/data"))
	Must(t, Write(s, Chunk(2), 1, 0, RandomBytes(rand.New(rand.NewPCG(1, 1)), 600_000), true))
	Must(t, s.Sync(Chunk(2), 1))
	Must(t, s.Verify(t.Context(), 2))
	WantKind(t, "verify what is not there", s.Verify(t.Context(), 3), proto.NoReplica)
	Flip(t, mem, ChunkFile(2), 300_000)
	WantKind(t, "verify", s.Verify(t.Context(), 2), proto.DataCorrupt)
	if got := CorruptChunks(s); !slices.Equal(got, []proto.ChunkID{2}) {
		t.Errorf("reported as bad: %v", got)
	}
}
