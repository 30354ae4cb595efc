package client

import (
	"bytes"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/erasure"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

const (
	codedCell = erasure.CellSize
	// codedSize is large enough to be encoded, and ends within a cell.
	codedSize = proto.MinCodedBytes + 13_569
	// codingDelay is how long a chunk must be idle before the master encodes it.
	codingDelay = time.Second
)

// codedFile is a file that its writer still has open, on a cluster with one spare chunkserver.
type codedFile struct {
	*File
	t       *testing.T
	cluster *memcluster.Cluster
	client  *Client
	data    []byte
	buffer  []byte // of check
}

// withFileToCode codes with 4+2 shards.
func withFileToCode(t *testing.T, size int, test func(*testing.T, *codedFile)) {
	withPolicy(t, 4, 2, size, test)
}

// withFileToRecode is for tests of the conversion, which costs less with 2+1 shards.
func withFileToRecode(t *testing.T, test func(*testing.T, *codedFile)) {
	withPolicy(t, 2, 1, codedSize, test)
}

func withPolicy(t *testing.T, data, parity uint8, size int, test func(*testing.T, *codedFile)) {
	synctest.Test(t, func(t *testing.T) {
		opts := memcluster.Options{Nodes: int(data + parity + 1), ChunkSize: 2 << 20, LeaseTime: time.Minute, Quiet: time.Millisecond}
		f := &codedFile{t: t, cluster: memcluster.Start(t, opts), data: noise(1, size)}
		f.client = connect(t, f.cluster)
		_, err := f.client.SetPolicy(t.Context(), "/", &proto.Policy{Data: data, Parity: parity, After: codingDelay}, false)
		must(t, err)
		f.File = create(t, f.client, "f")
		mustWrite(t, f.File, f.data, 0)
		must(t, f.Flush(t.Context()))
		test(t, f)
	})
}

// encode waits for the encoding, and returns the chunkservers of the shards.
func (f *codedFile) encode() []*memcluster.Node {
	f.cluster.AwaitCoded(f.Inode(), 0)
	return f.cluster.Shards(f.Inode(), 0)
}

func (f *codedFile) write(p []byte, off int) {
	f.t.Helper()
	mustWrite(f.t, f.File, p, int64(off))
	f.resize(max(len(f.data), off+len(p)))
	copy(f.data[off:], p)
}

func (f *codedFile) resize(n int) {
	f.data = append(f.data[:min(n, len(f.data))], make([]byte, max(n-len(f.data), 0))...)
}

func (f *codedFile) check(file *File) {
	f.t.Helper()
	f.buffer = slices.Grow(f.buffer[:0], len(f.data)+1)
	got := f.buffer[:len(f.data)+1]
	clear(got)
	if n, err := file.ReadAt(got, 0); !bytes.Equal(got[:n], f.data) {
		f.t.Fatalf("read %d bytes of %d, or wrong ones: %v", n, len(f.data), err)
	}
}

func (f *codedFile) reopen() *File { return open(f.t, connect(f.t, f.cluster), "f", os.O_RDWR) }

func TestCodedReadsAskEachDataShardOnce(t *testing.T) {
	withFileToCode(t, 1<<20, func(t *testing.T, f *codedFile) {
		shards := f.encode()
		for _, n := range f.cluster.Nodes {
			n.ResetCounts() // the encoder has verified the shards
		}
		f.check(f.reopen())
		for _, n := range f.cluster.Nodes {
			if want := map[bool]int{true: 1}[slices.Contains(shards[:4], n)]; n.Count("read") != want || n.Bytes("read") != int64(want)<<18 {
				t.Errorf("node %d had %d reads of %d bytes", n.ID, n.Count("read"), n.Bytes("read"))
			}
		}
	})
}

func TestCodedReadsSurviveTwoFaults(t *testing.T) {
	hang := func(n *memcluster.Node) {
		n.Hook(func(string, uuid.UUID, uint64, int) error { time.Sleep(2 * time.Second); return nil })
	}
	for name, c := range map[string]struct {
		fault   func(*memcluster.Node)
		reports bool
	}{
		"dead": {(*memcluster.Node).Kill, false}, "empty": {(*memcluster.Node).DropAll, false},
		"corrupt": {(*memcluster.Node).CorruptAll, true}, "slow": {hang, false},
	} {
		withFileToCode(t, codedSize, func(t *testing.T, f *codedFile) {
			shards := f.encode()
			reader := f.reopen()
			c.fault(shards[1])
			c.fault(shards[4])
			began := time.Now()
			f.check(reader)
			f.check(reader) // only now is a slow parity shard waited for
			synctest.Wait() // its abandoned hedge may still be on the way to the faulty node
			first, asked := time.Since(began), shards[1].Count("read")
			f.check(reader)
			if first > time.Second || time.Since(began) != first || shards[1].Count("read") != asked {
				t.Errorf("%s: two reads took %v, three %v, or the third asked the faulty node", name, first, time.Since(began))
			}
			synctest.Wait()
			if reports := f.cluster.Count("ReportCorrupt"); (reports > 0) != c.reports {
				t.Errorf("%s: %d reports", name, reports)
			}
			f.check(f.File) // the writer still has the location of the replicas
			time.Sleep(5 * time.Second)
		})
	}
}

func TestCodedReadsFailBeyondTheParity(t *testing.T) {
	for _, corrupt := range []bool{true, false} {
		withFileToCode(t, codedSize, func(t *testing.T, f *codedFile) {
			for _, n := range f.encode()[1:4] {
				if corrupt {
					n.CorruptAll()
				} else {
					n.DropAll()
				}
			}
			reader, began := f.reopen(), time.Now()
			n, err := reader.ReadAt(make([]byte, 10), codedCell)
			if n != 0 || proto.KindOf(err).Errno() != syscall.EIO || corrupt && time.Since(began) > time.Second {
				t.Errorf("%d bytes after %v: %v", n, time.Since(began), err)
			}
			p := make([]byte, codedCell)
			if _, err := reader.ReadAt(p, 0); err != nil || !bytes.Equal(p, f.data[:codedCell]) {
				t.Errorf("the intact shard: %v", err)
			}
		})
	}
}

func TestCodedReadsFindMovedShards(t *testing.T) {
	withFileToCode(t, codedSize, func(t *testing.T, f *codedFile) {
		shards, reader := f.encode(), f.reopen()
		shards[0].ResetCounts()
		f.check(reader)
		reads := shards[0].Count("read")
		f.cluster.Drain(shards[0])
		spare := f.cluster.Shards(f.Inode(), 0)[0]
		time.Sleep(chunkmap.RecheckInterval)
		f.check(reader) // starts the recheck, which may end between its requests
		synctest.Wait()
		spare.ResetCounts()
		f.check(reader)
		if spare.Count("read") != reads || reads == 0 {
			t.Errorf("the moved shard was read %d times, want %d", spare.Count("read"), reads)
		}
		for _, n := range f.cluster.Shards(f.Inode(), 0) {
			f.cluster.Drain(n)
		}
		f.check(reader)
	})
}

// The writer knows a writable chain whenever a chunk is sealed or coded.
func TestChangesRaceWithEncoding(t *testing.T) {
	withFileToRecode(t, func(t *testing.T, f *codedFile) {
		random := rand.New(rand.NewPCG(3, 4))
		for step := range 60 {
			switch random.IntN(4) {
			case 0:
				f.cluster.Seal(f.Inode())
			case 1, 2:
				f.encode()
			}
			off, n := len(f.data)+5000-random.IntN(55_000), 1+random.IntN(9000)
			switch random.IntN(6) {
			case 0, 1:
				f.write(noise(uint64(step), n), off)
			case 2:
				size := proto.MinCodedBytes + off%50_000 // a smaller file is not encoded
				must(t, f.Truncate(t.Context(), int64(size)))
				f.resize(size)
			case 3:
				must(t, f.PunchHole(t.Context(), int64(off), int64(n)))
				clear(f.data[min(off, len(f.data)):min(off+n, len(f.data))])
			case 4:
				must(t, f.Sync(t.Context()))
			case 5:
				must(t, f.Flush(t.Context()))
			}
			f.check(f.File)
		}
		must(t, f.Close())
		f.check(f.reopen())
	})
}

func TestAWriterFollowsAnotherWritersCopy(t *testing.T) {
	withFileToRecode(t, func(t *testing.T, f *codedFile) {
		other := f.reopen()
		f.write([]byte("acknowledged"), codedSize)
		time.Sleep(100 * time.Millisecond)
		f.encode()
		must(t, f.Flush(t.Context())) // it names the coded chunk
		mustWrite(t, other, f.data[:10], 0)
		must(t, other.Sync(t.Context()))
		f.check(f.File)
		f.write([]byte("in the copy"), 20)
		must(t, f.Close())
		f.check(f.reopen())
	})
}

func TestSyncsOfChunksThatWereCoded(t *testing.T) {
	for _, c := range [][2]bool{{false, false}, {false, true}, {true, false}, {true, true}} {
		closed, copied := c[0], c[1]
		for _, powerLoss := range []bool{false, true} {
			withFileToRecode(t, func(t *testing.T, f *codedFile) {
				must(t, f.Sync(t.Context())) // so that a power loss leaves enough to encode
				f.write([]byte("not synced"), 100)
				must(t, f.Flush(t.Context()))
				sync := f.Sync
				if closed {
					must(t, f.Close())
					sync = f.client.Sync
				}
				if powerLoss {
					f.cluster.CutPower()
				}
				f.encode()
				if copied { // by another client's write
					other := f.reopen()
					mustWrite(t, other, []byte("x"), 0)
					must(t, other.Close())
					f.encode()
				}
				if err := sync(t.Context()); (err != nil) != powerLoss {
					t.Errorf("closed %v, copied %v, power loss %v: %v", closed, copied, powerLoss, err)
				}
				before := spent(f.cluster)
				must(t, f.reopen().Sync(t.Context()))
				if after := spent(f.cluster); after["node sync"] != before["node sync"] || !f.cluster.Shared(f.Inode(), 0) {
					t.Error("a sync reached the shards, or decoded the chunk")
				}
			})
		}
	}
}

func TestSeekInACodedChunk(t *testing.T) {
	withFileToCode(t, 1, func(t *testing.T, f *codedFile) {
		const block = codedCell / 2
		for _, r := range [][2]int{{3, 4}, {5, 15}, {31, 33}, {42, 43}} {
			f.write(noise(2, (r[1]-r[0])*block), r[0]*block)
		}
		must(t, f.Truncate(t.Context(), 50*block))
		must(t, f.Sync(t.Context()))
		seeks := func(file *File) (found []int64) {
			for off := int64(0); off < 50*block; off += block - 1 {
				data, _ := file.SeekData(t.Context(), off)
				hole, err := file.SeekHole(t.Context(), off)
				must(t, err)
				found = append(found, data, hole)
			}
			return found
		}
		want := seeks(f.reopen())
		f.encode()
		for k, got := range seeks(f.reopen()) {
			if got != want[k] {
				t.Errorf("seek %d finds %d, and %d in replicas", k, got, want[k])
			}
		}
		f.cluster.Shards(f.Inode(), 0)[1].Kill()
		if data, err := f.reopen().SeekData(t.Context(), 16*block); data != 18*block {
			t.Errorf("without a shard, the next data is at %d: %v", data, err)
		}
	})
}
