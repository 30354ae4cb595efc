package crash

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// quickDeath makes the master give up a silent chunkserver, and repair, sooner than by default.
var quickDeath = []string{"--dead-after", "2s", "--repair-delay", "1s"}

// The shortest proof of fault tolerance, for make test. No timer has to expire.
func TestDataOutlivesAChunkserver(t *testing.T) { // G1, G6
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20})
	m := c.Mount()
	c.Shell(m.Path, "seq 400000 >before; sync before")
	c.Chunkservers[0].Kill()
	c.Shell(m.Path, "seq 400000 >after; sync after")
	c.Shell(c.Mount().Path, "seq 400000 | cmp - before; cmp before after")
}

// Each chunkserver in turn is killed under a writer and a reader. Neither sees an
// error, every byte is right, and the cluster gets back to three replicas.
func TestChunkserverKilledUnderLoad(t *testing.T) { // G1, G3, G6, G7
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, MasterArgs: quickDeath})
	m := c.Mount()
	oracle := filepath.Join(t.TempDir(), "read")
	c.Shell(m.Path, "head -c 8M /dev/urandom >"+oracle+"; cp "+oracle+" read")
	random := rand.New(rand.NewPCG(1, 1))
	for i, victim := range c.Chunkservers {
		c.WaitHealthy(cluster.StartLimit)
		stop := filepath.Join(t.TempDir(), "stop")
		written := fmt.Sprintf("written-%d", i)
		reader := c.Job("read until", m.Path+"/read", oracle, stop)
		writer := c.Job("write until", filepath.Join(m.Path, written), oracle+written, stop)
		pause(random, time.Second)
		victim.Kill()
		pause(random, 3*time.Second)
		expect.NoError(t, os.WriteFile(stop, nil, 0o644))
		reader.Must()
		writer.Must()
		m.DropCaches()
		c.Shell(m.Path, fmt.Sprintf("cmp %s %s; cmp read %s; stat -c '%%s bytes' %[1]s", written, oracle+written, oracle))
		victim.Launch()
	}
	c.WaitHealthy(cluster.StartLimit)
}

func init() {
	cluster.Register("read until", readUntil)
	cluster.Register("write until", writeUntil)
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return err == nil
}

// readUntil reads a file past the kernel's cache, again and again, and compares.
func readUntil(args []string) error {
	want, err := os.ReadFile(args[1])
	if err != nil {
		return err
	}
	for !exists(args[2]) {
		got, err := readUncached(args[0])
		if err != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return errors.New("the bytes read are not those written")
		}
	}
	return nil
}

func readUncached(path string) ([]byte, error) {
	f, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := unix.Fadvise(int(f.Fd()), 0, 0, unix.FADV_DONTNEED); err != nil {
		return nil, err
	}
	return io.ReadAll(f)
}

// writeUntil appends to a file and to its oracle, with an fsync now and then.
func writeUntil(args []string) error {
	f, err := os.Create(args[0])
	if err != nil {
		return err
	}
	oracle, err := os.Create(args[1])
	if err != nil {
		return err
	}
	piece := make([]byte, 100_000)
	for n := uint64(0); !exists(args[2]); n++ {
		rand.NewChaCha8([32]byte{byte(n), byte(n >> 8)}).Read(piece)
		if _, err := oracle.Write(piece); err != nil {
			return err
		}
		if _, err := f.Write(piece); err != nil {
			return err
		}
		if n%8 == 0 {
			if err := f.Sync(); err != nil {
				return err
			}
		}
	}
	return f.Close()
}

// A flipped byte in a chunk file is never returned: another replica answers, and
// the bad one is replaced.
func TestFlippedByteIsNeverReturned(t *testing.T) { // G5
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, MasterArgs: quickDeath})
	m := c.Mount()
	oracle := filepath.Join(t.TempDir(), "oracle")
	c.Shell(m.Path, "head -c 1M /dev/urandom >"+oracle+"; cp "+oracle+" file")
	for i, server := range c.Chunkservers {
		c.WaitHealthy(cluster.StartLimit)
		for _, replicas := range c.ChunkFiles() {
			for _, r := range replicas {
				if r.Server == server {
					flipByte(t, r.Path, int64(1000+i*100_000))
				}
			}
		}
		for range 6 { // whichever replica is asked
			m.Remount()
			m.DropCaches()
			c.Shell(m.Path, "cmp file "+oracle)
		}
	}
}

// Every replica of a file is damaged, each in another block: all of it can be read, and the replicas are put right with
// each other's blocks.
func TestEveryReplicaIsDamagedSomewhere(t *testing.T) { // G1, G5
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, MasterArgs: quickDeath})
	m := c.Mount()
	oracle := filepath.Join(t.TempDir(), "oracle")
	c.Shell(m.Path, "head -c 3M /dev/urandom >"+oracle+"; cp "+oracle+" file; sync")
	c.WaitHealthy(cluster.StartLimit)
	for _, replicas := range c.ChunkFiles() {
		for i, r := range replicas {
			flipByte(t, r.Path, int64(1000+i*300_000))
		}
	}
	for range 6 {
		m.Remount()
		m.DropCaches()
		c.Shell(m.Path, "cmp file "+oracle)
	}
	c.WaitHealthy(cluster.StartLimit)
	c.Tool("fsck").Must()
}

// With fewer live chunkservers than replicas, writes go on down to min-replicas;
// below, they are refused and never acknowledged.
func TestWritesNeedMinReplicas(t *testing.T) { // G6
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, MasterArgs: quickDeath})
	m := c.Mount("--io-timeout", "5s")
	c.Chunkservers[0].Kill()
	c.Shell(m.Path, "seq 400000 >two; sync two")
	c.Chunkservers[1].Kill()
	if out, err := c.Command(m.Path, "dd", "if=/dev/zero", "of=one", "bs=1M", "count=1", "conv=fsync").Wait(cluster.JobLimit); err == nil {
		t.Errorf("with one of three chunkservers a write was acknowledged: %s", out)
	}
	m.DropCaches()
	c.Shell(m.Path, "seq 400000 | cmp - two")
	c.Chunkservers[0].Launch()
	c.Chunkservers[1].Launch()
	c.WaitHealthy(cluster.StartLimit)
	c.Shell(m.Path, "seq 400000 >three; sync three; cmp two three")
}

// A file system that is full says ENOSPC, and deleting makes room again.
func TestFullChunkservers(t *testing.T) {
	testsize.Timers(t)
	cluster.NeedsRoot(t, "to mount a small disk")
	t.Parallel()
	store := filepath.Join(t.TempDir(), "small")
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, ChunkSize: 1 << 20, MasterArgs: quickDeath})
	c.Chunkservers[0].Stop()
	smallDisk(t, store, 64<<20)
	c.Chunkservers[0].Args[1] = store
	c.Chunkservers[0].Launch()
	c.WaitAlive()
	m := c.Mount()
	out, err := c.Command(m.Path, "dd", "if=/dev/zero", "of=big", "bs=1M", "count="+strconv.Itoa(200)).Wait(cluster.JobLimit)
	if err == nil || !bytes.Contains([]byte(out), []byte("No space left")) {
		t.Errorf("200 MiB into 64 MiB: %v: %s", err, out)
	}
	c.Shell(m.Path, "rm big")
	cluster.Until(t, cluster.StartLimit, "deleting makes room", func() error {
		out, err := c.Command(m.Path, "dd", "if=/dev/zero", "of=fits", "bs=1M", "count=20", "conv=fsync").Wait(cluster.JobLimit)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// When all chunkservers die at once, what was acknowledged is read as soon as they
// are back, and who was writing goes on as if nothing had been.
func TestAllChunkserversKilled(t *testing.T) { // G1, G3
	testsize.Timers(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{ChunkSize: 1 << 20, MasterArgs: quickDeath})
	m := c.Mount()
	c.Shell(m.Path, "seq 400000 >file")
	folder := t.TempDir()
	stop, oracle := filepath.Join(folder, "stop"), filepath.Join(folder, "oracle")
	writer := c.Job("write until", filepath.Join(m.Path, "written"), oracle, stop)
	random := rand.New(rand.NewPCG(1, 2))
	for range 3 {
		pause(random, time.Second)
		for _, server := range c.Chunkservers {
			server.Kill()
		}
		for _, server := range c.Chunkservers {
			server.Launch()
		}
		c.WaitAlive()
		c.Shell(m.Path, "dd if=file iflag=nocache count=0; seq 400000 | cmp - file")
	}
	pause(random, time.Second)
	expect.NoError(t, os.WriteFile(stop, nil, 0o644))
	writer.Must()
	m.Remount()
	c.Shell(m.Path, "cmp written "+oracle+"; seq 400000 | cmp - file; echo more >>file; sync file")
	c.WaitHealthy(cluster.StartLimit)
}

// With no spare chunkserver, a chain must continue with the member that died during a write.
func TestAWriterOutlastsTheRestartOfEitherOfTwoChunkservers(t *testing.T) { // G1, G6
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 2})
	m := c.Mount()
	dir := t.TempDir()
	stop, oracle := filepath.Join(dir, "stop"), filepath.Join(dir, "oracle")
	writer := c.Job("write until", filepath.Join(m.Path, "written"), oracle, stop)
	awaitProgress := func() {
		var from int64
		cluster.Until(t, cluster.StartLimit, "the writer goes on", func() error {
			info, err := os.Stat(oracle)
			if err != nil {
				return err
			}
			if from = cmp.Or(from, info.Size()); info.Size() < from+2<<20 { // more than between two syncs
				return fmt.Errorf("it is at %d bytes: %s", info.Size(), writer.Output())
			}
			return nil
		})
	}
	for round := range 8 {
		awaitProgress()
		c.Chunkservers[round%2].Kill()
		c.Chunkservers[round%2].Launch()
	}
	awaitProgress()
	expect.NoError(t, os.WriteFile(stop, nil, 0o644))
	writer.Must()
	m.Remount()
	c.Shell(m.Path, "cmp written "+oracle)
	c.WaitHealthy(cluster.StartLimit)
}
