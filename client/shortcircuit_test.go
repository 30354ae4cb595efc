package client

import (
	"bytes"
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

// lender lends what the nodes of a cluster hold, as it is at that moment, in files.
type lender struct {
	t       *testing.T
	cluster *memcluster.Cluster

	mu    sync.Mutex
	loans []string // paths of the files, in order
	node  *memcluster.Node
}

const lentCapacity = 1 << 20

func (l *lender) borrow(address string, chunk uuid.UUID, version proto.Version) (*loan.Replica, error) {
	for _, n := range l.cluster.Nodes {
		if n.Address != address {
			continue
		}
		if content, _, ok := n.Content(chunk, version); ok {
			return l.lend(n, content)
		}
	}
	return nil, proto.NoReplica
}

func (l *lender) lend(n *memcluster.Node, content []byte) (*loan.Replica, error) {
	content = append(content, make([]byte, lentCapacity-len(content))...)
	file := bytes.Clone(content)
	table := crc32.MakeTable(crc32.Castagnoli)
	zero := crc32.Checksum(make([]byte, proto.BlockSize), table)
	for ; len(content) > 0; content = content[proto.BlockSize:] {
		file = binary.LittleEndian.AppendUint32(file, crc32.Checksum(content[:proto.BlockSize], table)^zero)
	}
	g := loan.Geometry{Capacity: lentCapacity, TableAt: lentCapacity, SealAt: int64(len(file))}
	path := filepath.Join(l.t.TempDir(), "chunk")
	if err := os.WriteFile(path, append(file, g.Seal[:]...), 0o644); err != nil {
		return nil, err
	}
	l.mu.Lock()
	l.loans, l.node = append(l.loans, path), n
	l.mu.Unlock()
	opened, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	return loan.NewReplica(opened, g), nil
}

func (l *lender) count() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.loans)
}

// asked is how often chunkservers were read from.
func (l *lender) asked() (sum int) {
	for _, n := range l.cluster.Nodes {
		sum += n.Count("read")
	}
	return sum
}

// lending is a cluster under leases and a client that borrows, with a file of which a
// chunk is borrowed.
func lending(t *testing.T, content []byte) (*lender, *Client, *File) {
	t.Helper()
	l := &lender{t: t, cluster: leasing(t)}
	c := connect(t, l.cluster, checked, func(o *Options) { o.Borrow = l.borrow; o.ReadAhead = -1 })
	f := create(t, c, "/f")
	mustWrite(t, f, content, 0)
	must(t, f.Close())
	f = open(t, c, "/f", unix.O_RDWR)
	l.read(c, f, content)
	if l.count() != 1 {
		t.Fatalf("%d loans, want 1", l.count())
	}
	return l, c, f
}

// read reads until what is read comes of a loan.
func (l *lender) read(c *Client, f *File, want []byte) {
	l.t.Helper()
	eventually(l.t, "a read without a chunkserver", func() bool {
		before := l.asked()
		l.same(f, want)
		return l.asked() == before && c.replicas.IsLocal(f.Inode(), 0)
	})
}

func (l *lender) same(f *File, want []byte) {
	l.t.Helper()
	got := make([]byte, len(want))
	if n, err := f.ReadAt(got, 0); n != len(want) || err != nil || !bytes.Equal(got, want) {
		l.t.Fatalf("read %d bytes, %v, or wrong ones", n, err)
	}
}

func TestAChunkReadAgainIsBorrowed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c, f := lending(t, noise(1, 100_000))
		before := l.asked()
		for range 10 {
			l.same(f, noise(1, 100_000))
		}
		if asked := l.asked() - before; asked != 0 || l.count() != 1 {
			t.Errorf("%d reads of a borrowed chunk, and %d loans", asked, l.count())
		}
		must(t, f.Close())
		if c.replicas.IsLocal(f.Inode(), 0) {
			t.Error("a closed file is borrowed still")
		}
	})
}

// Who reads on finds the next chunk borrowed: its chunkserver is not asked for a byte of it.
func TestTheNextChunkIsBorrowedAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const chunks = 3
		content := noise(2, chunks*lentCapacity-5000)
		l := &lender{t: t, cluster: leasing(t)}
		c := connect(t, l.cluster, checked, func(o *Options) { o.Borrow = l.borrow; o.ReadAhead = -1 })
		f := create(t, c, "/f")
		mustWrite(t, f, content, 0)
		must(t, f.Close())
		f = open(t, c, "/f", unix.O_RDONLY)
		l.read(c, f, content[:1000])
		before := l.asked()
		for off, n := 0, 0; off < len(content); off += n {
			n = min(100_000, len(content)-off)
			got := make([]byte, n)
			if _, err := f.ReadAt(got, int64(off)); err != nil || !bytes.Equal(got, content[off:off+n]) {
				t.Fatalf("at %d: %v, or wrong bytes", off, err)
			}
			if last := min(chunks-1, (off+n+lentCapacity/2)/lentCapacity); off+n < len(content) {
				eventually(t, "the next chunk is borrowed", func() bool { return c.replicas.IsLocal(f.Inode(), uint64(last)) })
			}
		}
		if got := l.asked() - before; got != 0 || l.count() != chunks {
			t.Errorf("chunkservers were asked %d times, for %d loans", got, l.count())
		}
		must(t, f.Close())
	})
}

func TestNothingIsBorrowedWithoutLeases(t *testing.T) {
	for name, change := range map[string]func(*Options){
		"no-leases":        func(o *Options) { o.NoLeases = true },
		"no-short-circuit": func(o *Options) { o.NoShortCircuit = true },
	} {
		synctest.Test(t, func(t *testing.T) {
			l := &lender{t: t, cluster: leasing(t)}
			c := connect(t, l.cluster, checked, func(o *Options) { o.Borrow = l.borrow }, change)
			f := create(t, c, "/f")
			mustWrite(t, f, noise(1, 5000), 0)
			must(t, f.Flush(t.Context()))
			for range 10 {
				l.same(f, noise(1, 5000))
			}
			if must(t, c.Close()); l.count() != 0 {
				t.Errorf("%s: %d loans", name, l.count())
			}
		})
	}
}

// G3: what another client wrote is read, though the file that was borrowed is a copy that
// nobody writes to any more, as that of a replica is that has left the chain.
func TestALoanEndsWithTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c, f := lending(t, noise(1, 9000))
		other := connect(t, l.cluster, checked)
		for round := range uint64(5) {
			g := open(t, other, "/f", unix.O_WRONLY)
			mustWrite(t, g, noise(2+round, 9000), 0)
			l.same(f, noise(2+round, 9000)) // before anything was flushed
			must(t, g.Close())
			l.read(c, f, noise(2+round, 9000))
		}
		if n := l.count(); n < 6 {
			t.Errorf("%d loans: some served after their lease", n)
		}
	})
}

// G3: the client that raised the version reads nothing of the old one.
func TestALoanEndsWithItsVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c, f := lending(t, noise(1, 9000))
		l.cluster.RaiseVersions(f.Inode())
		mustWrite(t, f, noise(2, 9000), 0) // is refused, and sent again at the new version
		must(t, f.Flush(t.Context()))
		l.same(f, noise(2, 9000))
		l.read(c, f, noise(2, 9000))
		if l.count() != 2 {
			t.Errorf("%d loans, want one of each version", l.count())
		}
	})
}

// G5, L13: rot is found, the bytes come from elsewhere, and the replica's own chunkserver
// is asked, so that it knows.
func TestARottenLoan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, _, f := lending(t, noise(1, 9000))
		file, err := os.OpenFile(l.loans[0], os.O_WRONLY, 0)
		must(t, err)
		defer file.Close()
		if _, err := file.WriteAt([]byte("rot"), 5000); err != nil {
			t.Fatal(err)
		}
		l.node.CorruptAll()
		l.same(f, noise(1, 9000))
		eventually(t, "the master hears of it", func() bool {
			reports := l.cluster.Corrupt()
			return len(reports) > 0 && reports[0].Node == uint32(l.node.ID)
		})
	})
}

// A chunkserver that is not on this host is not tried at every read.
func TestNobodyOnThisHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		tried := map[string]int{}
		l := &lender{t: t, cluster: leasing(t)}
		c := connect(t, l.cluster, checked, func(o *Options) {
			o.ReadAhead = -1
			o.Borrow = func(address string, _ uuid.UUID, _ proto.Version) (*loan.Replica, error) {
				mu.Lock()
				defer mu.Unlock()
				tried[address]++
				return nil, proto.Unavailable
			}
		})
		f := create(t, c, "/f")
		mustWrite(t, f, noise(1, 5000), 0)
		must(t, f.Flush(t.Context()))
		for range 50 {
			l.same(f, noise(1, 5000))
		}
		must(t, c.Close())
		if len(tried) != 3 {
			t.Errorf("tried %v, want each of 3 replicas", tried)
		}
		for address, n := range tried {
			if n != 1 {
				t.Errorf("%s was tried %d times", address, n)
			}
		}
	})
}
