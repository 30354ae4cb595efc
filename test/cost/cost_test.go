package cost

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/pipeline/loan"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const (
	files = 50
	small = 4096
)

var root = client.Cred{Umask: 0o022}

// noise returns n bytes that depend only on the seed.
func noise(seed, n int) []byte {
	p := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8)}).Read(p) // never fails
	return p
}

func open(t *testing.T, c *client.Client, name string, flags int) *client.File {
	t.Helper()
	f, err := c.OpenFile(t.Context(), name, flags, 0o644)
	expect.NoError(t, err)
	return f
}

func write(t *testing.T, f *client.File, p []byte, off int) {
	t.Helper()
	_, err := f.WriteAt(p, int64(off))
	expect.NoError(t, err)
}

func wantBytes(t *testing.T, f *client.File, want []byte, off int) {
	t.Helper()
	got := make([]byte, len(want))
	if n, err := f.ReadAt(got, int64(off)); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("at %d: read %d bytes, %v, or wrong ones", off, n, err)
	}
}

func writeFile(t *testing.T, c *client.Client, name string, content []byte) {
	t.Helper()
	f := open(t, c, name, os.O_RDWR|os.O_CREATE)
	if len(content) > 0 {
		write(t, f, content, 0)
	}
	expect.NoError(t, f.Close())
}

func writeSmallFiles(t *testing.T, c *client.Client, dir string, n int) {
	t.Helper()
	for i := range n {
		writeFile(t, c, fmt.Sprint(dir, "/", i), noise(i, small))
	}
}

func readSmallFiles(t *testing.T, c *client.Client) {
	t.Helper()
	for i := range files {
		f := open(t, c, fmt.Sprint("/d/", i), os.O_RDONLY)
		wantBytes(t, f, noise(i, small), 0)
		expect.NoError(t, f.Close())
	}
}

func statFiles(t *testing.T, c *client.Client, n int) {
	t.Helper()
	for i := range n {
		_, err := c.Stat(t.Context(), fmt.Sprint("/d/", i))
		expect.NoError(t, err)
	}
}

// owner mounts a client that has /d leased exclusively and inodes reserved.
func (c *cluster) owner() *client.Client {
	a := c.mount()
	expect.NoError(c.t, a.MkdirAll(c.t.Context(), "/d", 0o755))
	for range 3 {
		writeFile(c.t, a, "/d/warm", nil)
		expect.NoError(c.t, a.Remove(c.t.Context(), "/d/warm"))
		settle()
	}
	return a
}

func TestCostOfChanges(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.mount()
		c.costs("the first changes of a mount", counts{"Lookup": 1, "Mkdir": 1, "Reserve": 3, operations: 2, messages: 2}, func() {
			expect.NoError(t, a.MkdirAll(ctx, "/d", 0o755))
			writeFile(t, a, "/d/first", nil)
			settle()
			writeFile(t, a, "/d/second", nil)
		})
		c.costs("create", counts{"Reserve": 1, operations: 1, messages: 1}, func() { writeFile(t, a, "/d/empty", nil) })
		c.costs("small writes", counts{
			operations: 3 * files, messages: files + 2, writes: replicas * files, bytesWritten: replicas * files * small,
		}, func() { writeSmallFiles(t, a, "/d", files) })
		c.costs("stat and read of own files", counts{reads: files, bytesRead: files * small}, func() {
			statFiles(t, a, files)
			readSmallFiles(t, a)
		})
		dir, err := a.Stat(ctx, "/d")
		expect.NoError(t, err)
		c.costs("mkdir, chmod, rename and rmdir", counts{operations: 4 * files, messages: 1}, func() {
			for range files {
				attr, err := a.Mkdir(ctx, root, dir.Inode, "sub", 0o755)
				expect.NoError(t, err)
				_, err = a.SetAttr(ctx, root, attr.Inode, client.SetAttr{Mode: new(uint32(0o700))})
				expect.NoError(t, err)
				_, err = a.Rename(ctx, root, dir.Inode, "sub", dir.Inode, "moved", 0)
				expect.NoError(t, err)
				expect.NoError(t, a.Rmdir(ctx, root, dir.Inode, "moved"))
			}
		})
		c.costs("unlink", counts{operations: files, messages: 1}, func() {
			for i := range files {
				expect.NoError(t, a.Remove(ctx, fmt.Sprint("/d/", i)))
			}
		})
	})
}

func TestCostOfSyncs(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, a := t.Context(), c.owner()
		var f *client.File
		c.costs("create, write and fsync", counts{
			operations: 2, messages: 2, logSyncs: 1, writes: replicas, syncs: replicas, bytesWritten: replicas * small,
		}, func() {
			f = open(t, a, "/d/f", os.O_RDWR|os.O_CREATE)
			write(t, f, noise(0, small), 0)
			expect.NoError(t, f.Sync(ctx))
		})
		c.costs("overwrite and fsync", counts{
			operations: 1, messages: 1, logSyncs: 1, writes: replicas, syncs: replicas, bytesWritten: replicas * small,
		}, func() {
			write(t, f, noise(1, small), 0)
			expect.NoError(t, f.Sync(ctx))
		})
		c.costs("overwrite and fdatasync", counts{logSyncs: 0, writes: replicas, syncs: replicas, bytesWritten: replicas * small}, func() {
			write(t, f, noise(2, small), 0)
			expect.NoError(t, f.SyncData(ctx))
		})
		expect.NoError(t, f.Sync(ctx))
		c.costs("fsync of a clean file", counts{logSyncs: 0}, func() { expect.NoError(t, f.Sync(ctx)) })
		c.costs("appends with fdatasync", counts{
			operations: 2, messages: 2, logSyncs: 2,
			writes: replicas * files, syncs: replicas * files, bytesWritten: replicas * files * small,
		}, func() {
			for i := range files {
				write(t, f, noise(i, small), (i+1)*small)
				expect.NoError(t, f.SyncData(ctx))
			}
		})
		expect.NoError(t, f.Close())
	})
}

func TestCostOfReadingSmallFiles(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		writeSmallFiles(t, c.owner(), "/d", files)
		statFiles(t, c.mount(), files) // recalls the exclusive leases
		b, cold := c.mount(), c.mount()
		list := func() {
			_, err := b.List(t.Context(), "/d")
			expect.NoError(t, err)
		}
		c.costs("list", counts{"Lookup": 1, "ReadDir": 1}, list)
		c.costs("list again", nil, list)
		c.costs("stat of listed files", nil, func() { statFiles(t, b, files) })
		c.costs("read of listed files", counts{reads: files, bytesRead: files * small}, func() { readSmallFiles(t, b) })
		c.costs("read of unknown files", counts{"Lookup": 3, "ReadDir": 1, reads: files, bytesRead: files * small}, func() { readSmallFiles(t, cold) })
	})
}

func TestCostOfALargeDirectory(t *testing.T) {
	const entries = 1500
	// Calls race with recalls that run in the background, so some counts vary. They are usually below
	// 20, and must stay far below one per file.
	const few = entries / 10
	run(t, func(t *testing.T, c *cluster) {
		a := c.owner()
		c.costs("creates", counts{"Reserve": 5, operations: entries, messages: entries}, func() {
			for i := range entries {
				writeFile(t, a, fmt.Sprint("/d/", i), nil)
			}
		})
		b, cold, remover := c.mount(), c.mount(), c.mount()
		c.costs("list of files that another client has leased", counts{"Lookup": 1, "ReadDir": few, "GetAttr": few}, func() {
			_, err := b.List(t.Context(), "/d")
			expect.NoError(t, err)
			statFiles(t, b, entries)
		})
		c.costs("stat without a listing", counts{"Lookup": 7, "ReadDir": 5}, func() { statFiles(t, cold, entries) })
		c.costs("unlink of another client's files", counts{
			"Acquire": 1, "Lookup": few, "GetAttr": few, "ReadDir": few, "Unlink": few, operations: entries, messages: few,
		}, func() {
			for i := range entries {
				expect.NoError(t, remover.Remove(t.Context(), fmt.Sprint("/d/", i)))
			}
		})
	})
}

func TestCostOfATreeWalk(t *testing.T) {
	const fanOut, leaves = 6, 4
	run(t, func(t *testing.T, c *cluster) {
		a := c.owner()
		for i := range fanOut * fanOut {
			dir := fmt.Sprintf("/d/%d/%d", i/fanOut, i%fanOut)
			expect.NoError(t, a.MkdirAll(t.Context(), dir, 0o755))
			writeSmallFiles(t, a, dir, leaves)
		}
		walk := func(b *client.Client) {
			visited := 0
			expect.NoError(t, b.Walk(t.Context(), "/d", func(_ string, _ client.Attr, err error) error { visited++; return err }))
			if want := 1 + fanOut + fanOut*fanOut*(1+leaves); visited != want {
				t.Errorf("visited %d inodes, want %d", visited, want)
			}
		}
		walk(c.mount()) // recalls the exclusive leases
		b := c.mount()
		// Prefetching races with the walk, which usually takes about 10 calls.
		c.costs("walk", counts{"Lookup": 1, "ReadDir": fanOut * fanOut * 2 / 3}, func() { walk(b) })
		c.costs("walk again", nil, func() { walk(b) })
	})
}

// A database that works alone takes locks for each transaction. They cost one RPC in all.
func TestCostOfLocks(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		f := open(t, c.owner(), "/d/db", os.O_RDWR|os.O_CREATE)
		lock := func(mode client.LockMode, start, end uint64) {
			_, err := f.SetLock(t.Context(), client.Lock{Owner: 1, Mode: mode, Start: start, End: end, Process: 1}, false)
			expect.NoError(t, err)
		}
		transaction := func() {
			lock(client.LockShared, 0, 0)
			lock(client.LockShared, 2, 511)
			lock(client.LockNone, 0, 0)
			if _, found, err := f.TestLock(t.Context(), client.Lock{Owner: 1, Mode: client.LockExclusive, Start: 1, End: 1}); found || err != nil {
				t.Errorf("conflict: %v, %v", found, err)
			}
			lock(client.LockExclusive, 1, 1)
			lock(client.LockExclusive, 0, 0)
			lock(client.LockExclusive, 2, 511)
			write(t, f, noise(1, small), 0)
			lock(client.LockShared, 2, 511)
			lock(client.LockNone, 0, 1)
			lock(client.LockNone, 0, client.LockEnd)
		}
		c.costs("transactions and close", counts{
			"SetLock": 1, operations: 1, messages: 1, writes: replicas, bytesWritten: replicas * small,
		}, func() {
			for range 20 {
				transaction()
			}
			expect.NoError(t, f.Close())
		})
	})
}

// A file is fetched once, and after the first MiB in frames of that size, however small the reads.
func TestCostOfSequentialIO(t *testing.T) {
	const size, step = 6 * chunkSize, 64 << 10
	run(t, func(t *testing.T, c *cluster) {
		a, b, content := c.owner(), c.mount(), noise(1, size)
		f := open(t, a, "/d/f", os.O_RDWR|os.O_CREATE)
		c.costs("write", counts{
			"AssignChunk": size/chunkSize - 1, "Commit": 1, writes: replicas * size / chunkSize, bytesWritten: replicas * size,
		}, func() {
			for off := 0; off < size; off += step {
				write(t, f, content[off:off+step], off)
			}
			expect.NoError(t, f.Close())
		})
		f = open(t, b, "/d/f", os.O_RDONLY)
		c.costs("read", counts{reads: chunkSize/step + size/chunkSize - 1, bytesRead: size + step}, func() {
			for off := 0; off < size; off += step {
				wantBytes(t, f, content[off:off+step], off)
			}
		})
		expect.NoError(t, f.Close())
	})
}

// replicaFile stands in for a chunkserver on this host, which would pass the descriptor of a file
// with this content over a unix socket.
func replicaFile(t *testing.T, content []byte) func(string, uuid.UUID, proto.Version) (*loan.Replica, error) {
	file := append(bytes.Clone(content), make([]byte, chunkSize-len(content))...)
	table := crc32.MakeTable(crc32.Castagnoli)
	zero := crc32.Checksum(make([]byte, proto.BlockSize), table)
	for off := 0; off < chunkSize; off += proto.BlockSize {
		file = binary.LittleEndian.AppendUint32(file, crc32.Checksum(file[off:off+proto.BlockSize], table)^zero)
	}
	geometry := loan.Geometry{Capacity: chunkSize, TableAt: chunkSize, SealAt: int64(len(file))}
	name := filepath.Join(t.TempDir(), "replica")
	expect.NoError(t, os.WriteFile(name, append(file, geometry.Seal[:]...), 0o644))
	return func(string, uuid.UUID, proto.Version) (*loan.Replica, error) {
		opened, err := os.Open(name)
		if err != nil {
			return nil, err
		}
		return loan.NewReplica(opened, geometry), nil
	}
}

// Calls that need no server allocate almost nothing.
func TestAllocationsOfCalls(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		ctx, content, p := t.Context(), noise(1, 9000), make([]byte, small)
		a := c.mount(func(o *client.Options) { o.Borrow, o.ReadAhead = replicaFile(t, content), -1 })
		writeFile(t, a, "/f", content)
		f := open(t, a, "/f", os.O_RDWR)
		for range 10 { // until the replica is read directly
			wantBytes(t, f, content, 0)
			settle()
		}
		lock := client.Lock{Owner: 1, Mode: client.LockExclusive}
		_, err := f.SetLock(ctx, lock, false)
		expect.NoError(t, err)
		for _, call := range []struct {
			what  string
			limit float64
			fn    func() error
		}{
			{"a short-circuit read", 4, func() error { _, err := f.ReadAt(p, small); return err }},
			{"cached attributes", 0, func() error { _, err := a.GetAttr(ctx, f.Inode()); return err }},
			{"a cached lookup", 0, func() error { _, err := a.Lookup(ctx, root, a.Root(), "f"); return err }},
			{"a delegated lock", 1, func() error { _, err := f.SetLock(ctx, lock, false); return err }},
			{"a delegated open and close", 2, func() error {
				g, err := a.OpenInode(ctx, root, f.Inode(), uint32(os.O_RDONLY))
				if err != nil {
					return err
				}
				return g.Close()
			}},
			{"a buffered write", 2, func() error { _, err := f.WriteAt(content[:100], 0); return err }},
		} {
			expect.NoError(t, call.fn())
			settle()
			if got := testing.AllocsPerRun(200, func() { expect.NoError(t, call.fn()) }); got > call.limit {
				t.Errorf("%s allocates %.0f times, want at most %.0f", call.what, got, call.limit)
			}
		}
		wantBytes(t, f, content, 0)
		expect.NoError(t, f.Close())
	})
}
