package replica_test

import (
	"bytes"
	"os"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
)

func borrow(t *testing.T, address string, chunk uuid.UUID, v proto.Version) *loan.Replica {
	t.Helper()
	r, err := loan.Borrow(address, chunk, v)
	Must(t, err)
	t.Cleanup(func() { r.Close() })
	return r
}

// expect reads by short-circuit and compares the bytes.
func expect(t *testing.T, what string, r *loan.Replica, want []byte) {
	t.Helper()
	got := make([]byte, len(want))
	if err := r.Read(got, 0); err != nil || !bytes.Equal(got, want) {
		t.Errorf("%s: error %v, or wrong bytes", what, err)
	}
}

func TestALentChunkFollowsItsWrites(t *testing.T) { // G3
	s, _, address := ShortCircuitStore(t)
	chunk, content := Chunk(1), make([]byte, 100_000)
	Must(t, Write(s, chunk, 1, 0, bytes.Repeat([]byte{1}, 10_000), true))
	copy(content, bytes.Repeat([]byte{1}, 10_000))
	r := borrow(t, address, chunk, 1)
	expect(t, "as it was lent", r, content)

	Must(t, Write(s, chunk, 1, 5_000, bytes.Repeat([]byte{2}, 50_001), false))
	copy(content[5_000:], bytes.Repeat([]byte{2}, 50_001))
	expect(t, "written to", r, content)

	Must(t, s.Zero(chunk, 1, 0, 3_000, 30_000, false))
	clear(content[3_000:33_000])
	expect(t, "zeroed", r, content)

	Must(t, s.Sync(chunk, 1))
	expect(t, "synced", r, content)
}

func TestALentChunkOfAnotherVersion(t *testing.T) {
	s, _, address := ShortCircuitStore(t)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("old"), true))
	r := borrow(t, address, Chunk(1), 1)
	Must(t, s.SetVersion(1, 2, false))
	WantKind(t, "a read at the old version", r.Read(make([]byte, 3), 0), proto.WrongVersion)
	_, err := loan.Borrow(address, Chunk(1), 1)
	WantKind(t, "to borrow the old version", err, proto.WrongVersion)
	expect(t, "the new version", borrow(t, address, Chunk(1), 2), []byte("old"))
}

func TestALentChunkThatRots(t *testing.T) { // G5
	s, dir, address := ShortCircuitStore(t)
	Must(t, Write(s, Chunk(1), 1, 0, bytes.Repeat([]byte{7}, 5*chunkfile.BlockSize), true))
	r := borrow(t, address, Chunk(1), 1)
	file, err := os.OpenFile(OnlyChunkFile(t, dir), os.O_WRONLY, 0)
	Must(t, err)
	defer file.Close()
	_, err = file.WriteAt([]byte{8}, 2*chunkfile.BlockSize+5)
	Must(t, err)
	WantKind(t, "a rotten block", r.Read(make([]byte, 5*chunkfile.BlockSize), 0), proto.DataCorrupt)
	Must(t, r.Read(make([]byte, chunkfile.BlockSize), 0))

	// An ordinary read finds it too, and the chunkserver then refuses short-circuit reads.
	_, err = Read(t, s, Chunk(1), 1, 0, 5*chunkfile.BlockSize)
	WantKind(t, "an ordinary read", err, proto.DataCorrupt)
	_, err = loan.Borrow(address, Chunk(1), 1)
	WantKind(t, "to borrow it again", err, proto.Unavailable)
}

// Recovery takes a rotten block of an unsynced replica for a torn write.
func TestRecoveryValidatesNoRotForAnEarlierReader(t *testing.T) { // G5
	s, dir, address := ShortCircuitStore(t)
	content := bytes.Repeat([]byte{7}, 5*chunkfile.BlockSize)
	Must(t, Write(s, Chunk(1), 1, 0, content, true))
	r := borrow(t, address, Chunk(1), 1)
	file, err := os.OpenFile(OnlyChunkFile(t, dir), os.O_WRONLY, 0)
	Must(t, err)
	defer file.Close()
	content[2*chunkfile.BlockSize] = 8
	_, err = file.WriteAt(content, 0)
	Must(t, err)
	restart := func() {
		Abandon(s)
		s, err = store.Open(DirOptions(disk.OS, dir))
		Must(t, err)
	}
	defer func() { Abandon(s) }()
	for range 2 {
		restart()
		Must(t, s.Replicas().AdoptUnclean(1, 1))
		WantKind(t, "after a recovery", r.Read(make([]byte, len(content)), 0), proto.DataCorrupt)
	}

	// As the last replica, it is kept with the bytes that it has.
	Must(t, s.MakeAuthoritative(1, 2))
	WantKind(t, "at the old version", r.Read(make([]byte, len(content)), 0), proto.WrongVersion)
	address = uuid.NewString()
	ServeShortCircuits(t, s, address)
	expect(t, "at the new version", borrow(t, address, Chunk(1), 2), content)
}

func TestALentChunkThatIsDeleted(t *testing.T) {
	s, _, address := ShortCircuitStore(t)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("moved away"), true))
	r := borrow(t, address, Chunk(1), 1)
	Must(t, s.Delete(1, 1, 1))
	expect(t, "who has the file", r, []byte("moved away"))
	_, err := loan.Borrow(address, Chunk(1), 1)
	WantKind(t, "to borrow it again", err, proto.NoReplica)
}

// A chunk file that is missing is one lost replica, not a failed disk (L13).
func TestALentChunkWhoseFileIsGone(t *testing.T) {
	s, dir, address := ShortCircuitStore(t)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("removed by somebody"), true))
	Must(t, os.Remove(OnlyChunkFile(t, dir)))
	_, err := loan.Borrow(address, Chunk(1), 1)
	WantKind(t, "to borrow it", err, proto.DataCorrupt)
	if fault := s.Disks()[0].Fault; fault != "" {
		t.Errorf("the folder is out of service: %s", fault)
	}
	Must(t, Write(s, Chunk(2), 1, 0, []byte("the folder goes on"), true))
}

func TestWhatIsNotLent(t *testing.T) {
	s, _, address := ShortCircuitStore(t)
	Must(t, Write(s, Chunk(1), 1, 0, []byte("1"), true))
	s.NoteBroken(Chunk(1), 1)
	_, err := loan.Borrow(address, Chunk(1), 1)
	WantKind(t, "a replica that may differ from others", err, proto.Unavailable)
	_, err = loan.Borrow(address, Chunk(2), 1)
	WantKind(t, "an absent replica", err, proto.NoReplica)
	_, err = loan.Borrow(address, uuid.New(), 1)
	WantKind(t, "another cluster's chunk", err, proto.WrongCluster)

	memory := OpenJoined(t, DirOptions(disk.NewMem(), "/d"))
	Must(t, Write(memory, Chunk(1), 1, 0, []byte("1"), true))
	_, _, err = memory.ShortCircuit(Chunk(1), 1)
	WantKind(t, "a file without a descriptor", err, proto.NotSupported)
}
