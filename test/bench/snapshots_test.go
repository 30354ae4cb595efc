package bench

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	snapshotFiles  = flag.Int("snapshot.files", 1_000_000, "files in the larger volume")
	snapshotRounds = flag.Int("snapshot.rounds", 9, "snapshots for each figure")
)

// reportSpans gives the median and the maximum.
func reportSpans(b *testing.B, name string, spans []time.Duration) {
	slices.Sort(spans)
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(spans[(len(spans)-1)/2].Seconds()*1e3, name+"-ms")
	b.ReportMetric(spans[len(spans)-1].Seconds()*1e3, name+"-max-ms")
}

// longestDuring repeats a call while something happens, and returns the longest.
func longestDuring(b *testing.B, call func() error, happens func()) (most time.Duration) {
	over, result := make(chan struct{}), make(chan error)
	go func() {
		for {
			began := time.Now()
			err := call()
			most = max(most, time.Since(began))
			select {
			case <-over:
			case <-time.After(time.Millisecond):
				if err == nil {
					continue
				}
			}
			result <- err
			return
		}
	}()
	happens()
	close(over)
	expect.NoError(b, <-result)
	return most
}

// BenchmarkSnapshot measures how long a snapshot takes, and the longest write and fsync of a client in
// the volume meanwhile, which includes copying its chunk. It then deletes a snapshot that alone has
// all the files, and measures the longest change of a client elsewhere.
func BenchmarkSnapshot(b *testing.B) {
	for _, files := range []int{1000, *snapshotFiles} {
		b.Run(fmt.Sprint(files), func(b *testing.B) {
			c := cluster.Start(b, cluster.Options{Memory: true})
			ctx, admin, writer := b.Context(), c.Client(), c.Client()
			expect.NoError(b, admin.MkdirAll(ctx, "/v/files", 0o777))
			take := func(name string) {
				_, err := admin.CreateSnapshot(ctx, "/v", name, nil)
				expect.NoError(b, err)
			}
			take("empty") // makes the volume
			makeFilesIn(b, c, "/v/files", files)
			f, err := writer.Create(ctx, "/v/written")
			expect.NoError(b, err)
			write := func() error {
				if _, err := f.WriteAt(make([]byte, 4096), 0); err != nil {
					return err
				}
				return f.Sync(ctx)
			}
			var took, paused []time.Duration
			for round := range *snapshotRounds {
				paused = append(paused, longestDuring(b, write, func() {
					time.Sleep(200 * time.Millisecond)
					began := time.Now()
					take(fmt.Sprint(round))
					took = append(took, time.Since(began))
					time.Sleep(200 * time.Millisecond)
				}))
			}
			expect.NoError(b, f.Close())
			reportSpans(b, "take", took)
			reportSpans(b, "pause", paused)
			measureDeletion(b, c, admin, writer)
		})
	}
}

func measureDeletion(b *testing.B, c *cluster.Cluster, admin, other *client.Client) {
	ctx := b.Context()
	for round := 1; round < *snapshotRounds; round++ {
		expect.NoError(b, admin.DeleteSnapshot(ctx, "/v", fmt.Sprint(round)))
	}
	if out, err := c.Tool("rm", "-r", ":/v/files").Wait(workLimit); err != nil {
		b.Fatalf("%v: %s", err, out)
	}
	change := func() error { return other.SetXattr(ctx, client.Cred{}, other.Root(), "user.probe", nil, 0) }
	b.ReportMetric(longestDuring(b, change, func() { time.Sleep(3 * time.Second) }).Seconds()*1e3, "calm-max-ms")
	most := longestDuring(b, change, func() {
		began := time.Now()
		expect.NoError(b, admin.DeleteSnapshot(ctx, "/v", "0"))
		cluster.Until(b, workLimit, "the snapshot is freed", func() error {
			if log := c.Master.Output(); strings.Count(log, "snapshot freed") < *snapshotRounds {
				return fmt.Errorf("the master has freed %d snapshots", strings.Count(log, "snapshot freed"))
			}
			return nil
		})
		b.ReportMetric(time.Since(began).Seconds()*1e3, "free-ms")
	})
	b.ReportMetric(most.Seconds()*1e3, "delay-max-ms")
}

// BenchmarkSnapshotFirstWrite measures a synced write of 4 KiB to a full chunk with three replicas,
// before a snapshot and just after it. The chunkservers share a filesystem on a loop device.
func BenchmarkSnapshotFirstWrite(b *testing.B) {
	cluster.NeedsRoot(b, "mounting filesystems")
	for _, kind := range []string{"ext4", "xfs"} {
		b.Run(kind, func(b *testing.B) {
			disk := mountImage(b, kind)
			b.Setenv("TMPDIR", disk)
			b.Run("chunk", func(b *testing.B) { measureFirstWrite(b, disk) }) // it gets a new TempDir
		})
	}
}

func mountImage(b *testing.B, kind string) (dir string) {
	cluster.NeedsProgram(b, "mkfs."+kind)
	host := cluster.Bare(b)
	expect.NoError(b, os.Chmod(filepath.Dir(host.Dir), 0o755))
	host.Shell(host.Dir, "mkdir disk; truncate -s 16G image; mkfs."+kind+" -q image; mount -o loop image disk")
	dir = filepath.Join(host.Dir, "disk")
	b.Cleanup(func() { expect.NoError(b, unix.Unmount(dir, unix.MNT_DETACH)) })
	return dir
}

func measureFirstWrite(b *testing.B, disk string) {
	c := cluster.Start(b, cluster.Options{})
	ctx, cl := b.Context(), c.Client()
	f, err := cl.Create(ctx, "/file")
	expect.NoError(b, err)
	write := func(n int) time.Duration {
		data, began := slices.Repeat([]byte{1}, n), time.Now()
		_, err := f.WriteAt(data, 0)
		expect.NoError(b, err)
		expect.NoError(b, f.Sync(ctx))
		return time.Since(began)
	}
	used := func() float64 {
		var stat unix.Statfs_t
		c.Shell(disk, "sync -f .")
		expect.NoError(b, unix.Statfs(disk, &stat))
		return float64(stat.Blocks-stat.Bfree) * float64(stat.Bsize)
	}
	write(proto.DefaultChunkSize)
	var usual, first []time.Duration
	before := used()
	for round := range *snapshotRounds {
		usual = append(usual, write(4096))
		_, err := cl.CreateSnapshot(ctx, "/", fmt.Sprint(round), nil)
		expect.NoError(b, err)
		first = append(first, write(4096))
	}
	reportSpans(b, "usual", usual)
	reportSpans(b, "first", first)
	b.ReportMetric((used()-before)/float64(*snapshotRounds)/(1<<20), "MiB/write")
	expect.NoError(b, f.Close())
}
