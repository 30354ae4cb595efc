package client

import (
	"bytes"
	"math/rand/v2"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/clienttest"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/proto"
)

const codedCell = 2 * proto.BlockSize

// codedFile is a file that its writer still has open, on a cluster with room for 4+2.
type codedFile struct {
	*File
	t       *testing.T
	cluster *clienttest.Cluster
	client  *Client
	data    []byte
}

func withFileToCode(t *testing.T, size int, test func(*testing.T, *codedFile)) {
	synctest.Test(t, func(t *testing.T) {
		f := &codedFile{t: t, cluster: clienttest.New(t, clienttest.Options{Nodes: 7}), data: noise(1, size)}
		f.client = connect(t, f.cluster)
		f.File = create(t, f.client, "f")
		mustWrite(t, f.File, f.data, 0)
		must(t, f.Flush(t.Context()))
		test(t, f)
	})
}

func (f *codedFile) encode() { must(f.t, f.cluster.Encode(f.Inode(), 4, 2, codedCell)) }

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
	got := make([]byte, len(f.data)+1)
	if n, err := file.ReadAt(got, 0); !bytes.Equal(got[:n], f.data) {
		f.t.Fatalf("read %d bytes of %d, or wrong ones: %v", n, len(f.data), err)
	}
}

func (f *codedFile) reopen() *File { return open(f.t, connect(f.t, f.cluster), "f", os.O_RDWR) }

func TestCodedReadsAskEachDataShardOnce(t *testing.T) {
	withFileToCode(t, 1<<20, func(t *testing.T, f *codedFile) {
		f.encode()
		f.check(f.reopen())
		for k, n := range f.cluster.Nodes {
			if want := map[bool]int{true: 1}[k < 4]; n.Count("read") != want || n.Bytes("read") != int64(want)<<18 {
				t.Errorf("node %d had %d reads of %d bytes", k, n.Count("read"), n.Bytes("read"))
			}
		}
	})
}

func TestCodedReadsSurviveTwoFaults(t *testing.T) {
	hang := func(n *clienttest.Node) {
		n.Hook(func(string, uuid.UUID, uint64, int) error { time.Sleep(2 * time.Second); return nil })
	}
	for name, c := range map[string]struct {
		fault   func(*clienttest.Node)
		reports bool
	}{
		"dead": {(*clienttest.Node).Kill, false}, "empty": {(*clienttest.Node).DropAll, false},
		"corrupt": {(*clienttest.Node).CorruptAll, true}, "slow": {hang, false},
	} {
		withFileToCode(t, 100_001, func(t *testing.T, f *codedFile) {
			f.encode()
			c.fault(f.cluster.Nodes[1])
			c.fault(f.cluster.Nodes[4])
			reader, began := f.reopen(), time.Now()
			f.check(reader)
			f.check(reader) // only now is a slow parity shard waited for
			synctest.Wait() // its abandoned hedge may still be on the way to the faulty node
			first, asked := time.Since(began), f.cluster.Nodes[1].Count("read")
			f.check(reader)
			if first > time.Second || time.Since(began) != first || f.cluster.Nodes[1].Count("read") != asked {
				t.Errorf("%s: two reads took %v, three %v, or the third asked the faulty node", name, first, time.Since(began))
			}
			synctest.Wait()
			if reports := f.cluster.Counts()["ReportCorrupt"]; (reports > 0) != c.reports {
				t.Errorf("%s: %d reports", name, reports)
			}
			f.check(f.File) // the writer still has the location of the replicas
			time.Sleep(5 * time.Second)
		})
	}
}

func TestCodedReadsFailBeyondTheParity(t *testing.T) {
	for _, corrupt := range []bool{true, false} {
		withFileToCode(t, 100_001, func(t *testing.T, f *codedFile) {
			f.encode()
			for _, n := range f.cluster.Nodes[1:4] {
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
	withFileToCode(t, 100_000, func(t *testing.T, f *codedFile) {
		f.encode()
		reader, spare := f.reopen(), f.cluster.Nodes[6]
		f.check(reader)
		f.cluster.MoveShard(f.Inode(), 0, spare)
		time.Sleep(chunkmap.RecheckInterval)
		f.check(reader)
		synctest.Wait()
		if f.check(reader); spare.Count("read") != 1 {
			t.Errorf("the moved shard was read %d times", spare.Count("read"))
		}
		for shard := range 6 {
			f.cluster.MoveShard(f.Inode(), shard, f.cluster.Nodes[(shard+1)%6])
		}
		f.check(reader)
	})
}

// The writer knows a writable chain whenever a chunk is sealed or coded.
func TestChangesRaceWithEncoding(t *testing.T) {
	withFileToCode(t, 50_000, func(t *testing.T, f *codedFile) {
		random := rand.New(rand.NewPCG(3, 4))
		for step := range 60 {
			switch random.IntN(4) {
			case 0:
				f.cluster.Seal(f.Inode())
			case 1, 2:
				f.encode()
			}
			off, n := random.IntN(len(f.data)+5000), 1+random.IntN(9000)
			switch random.IntN(6) {
			case 0, 1:
				f.write(noise(uint64(step), n), off)
			case 2:
				must(t, f.Truncate(t.Context(), int64(off+20_000)))
				f.resize(off + 20_000)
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
	withFileToCode(t, 50_000, func(t *testing.T, f *codedFile) {
		other := f.reopen()
		f.write([]byte("acknowledged"), 50_000)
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
			withFileToCode(t, 50_000, func(t *testing.T, f *codedFile) {
				sync := f.Sync
				if closed {
					must(t, f.Close())
					sync = f.client.Sync
				}
				if powerLoss {
					f.cluster.Age(f.Inode())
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
		const block = proto.BlockSize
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
		f.cluster.Nodes[1].Kill()
		if data, err := f.reopen().SeekData(t.Context(), 16*block); data != 18*block {
			t.Errorf("without a shard, the next data is at %d: %v", data, err)
		}
	})
}
