package mounting

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

// cacheScene is a scene in which a has a disk cache.
type cacheScene struct {
	*scene
	dir string
}

func newCacheScene(t *testing.T) *cacheScene {
	cluster.NeedsLeases(t)
	dir := filepath.Join(t.TempDir(), "with, comma")
	options := "cache-size=16MiB,cache-dir=" + strings.ReplaceAll(dir, ",", `\,`)
	o := cluster.Options{Memory: true, ChunkSize: 1 << 20, MasterArgs: longLeases, Background: -1}
	return &cacheScene{newSceneOf(t, o, "-o", options), dir}
}

type warmUp struct {
	Files, Bytes, Failed int
	Cached               int `json:"cached_bytes"`
	Fetched              int `json:"fetched_bytes"`
}

func (s *cacheScene) warmUp(names ...string) (w warmUp) {
	s.t.Helper()
	args := []string{"warmup", "--json"}
	for _, name := range names {
		args = append(args, filepath.Join(s.a.Path, name))
	}
	s.must(json.Unmarshal([]byte(s.Tool(args...).Must()), &w))
	return w
}

func (s *cacheScene) refuses(message string, args ...string) {
	s.t.Helper()
	if out, err := s.Tool(args...).Wait(cluster.JobLimit); err == nil || !strings.Contains(out, message) {
		s.t.Errorf("distrifs %v: %v: %s; want %q", args, err, out, message)
	}
}

// wantCached reads a file past the page cache, before and after it is in the disk cache again.
func (s *cacheScene) wantCached(name string, want []byte) {
	s.t.Helper()
	for range 2 {
		got := s.Shell(s.a.Path, fmt.Sprintf("dd if=%s iflag=direct bs=1M status=none | od -An -tx1 | md5sum", name))
		s.must(os.WriteFile(filepath.Join(s.Dir, "want"), want, 0o600))
		if s.Shell(s.Dir, "od -An -tx1 <want | md5sum") != got {
			s.t.Fatalf("%s has other bytes than it should", name)
		}
		cluster.Until(s.t, cluster.StartLimit, name+" is cached", func() error { // the master hears late of a close
			_, err := s.Tool("warmup", filepath.Join(s.a.Path, name)).Wait(cluster.JobLimit)
			return err
		})
	}
}

func TestDiskCacheFollowsEveryKindOfChange(t *testing.T) { // G3
	s := newCacheScene(t)
	const size = 1 << 20
	want := bytes.Repeat([]byte{'a'}, size)
	s.Shell(s.b.Path, "mkdir v; head -c 1M /dev/zero | tr '\\0' r >v/other")
	s.must(os.WriteFile(filepath.Join(s.b.Path, "v/f"), want, 0o644))
	s.Tool("snapshot", "create", ":/v", "first").Must()
	first := bytes.Clone(want)
	through := func(m *cluster.Mount, change func(f *os.File)) {
		f := s.open(m, "v/f", unix.O_RDWR)
		change(f)
		s.must(f.Close())
	}
	s.wantCached("v/f", want)

	through(s.b, func(f *os.File) {
		memory, err := unix.Mmap(int(f.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
		s.must(err)
		memory[5000], want[5000] = 'm', 'm'
		s.must(unix.Msync(memory, unix.MS_SYNC))
		s.must(unix.Munmap(memory))
	})
	s.wantCached("v/f", want)

	through(s.b, func(f *os.File) {
		s.must(unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, 8192, 8192))
		clear(want[8192:16384])
	})
	s.wantCached("v/f", want)

	through(s.Mount("-o", "no-leases"), func(f *os.File) { s.write(f, 1, "u"); want[1] = 'u' })
	s.wantCached("v/f", want)

	through(s.a, func(f *os.File) { s.write(f, 2, "o"); want[2] = 'o' })
	s.wantCached("v/f", want)

	through(s.b, func(f *os.File) {
		from := s.open(s.b, "v/other", unix.O_RDONLY)
		_, err := unix.CopyFileRange(int(from.Fd()), nil, int(f.Fd()), nil, size, 0)
		s.must(err)
		s.must(from.Close())
		want = bytes.Repeat([]byte{'r'}, size)
	})
	s.wantCached("v/f", want)

	s.Tool("mirror", "--once", ":/v", ":/mirrored").Must()
	s.Tool("snapshot", "clone", ":/v", "first", ":/clone").Must()
	s.wantCached("mirrored/f", want)
	s.wantCached("clone/f", first)

	s.Tool("snapshot", "restore", ":/v", "first").Must()
	s.wantCached("v/f", first)
	s.Shell(s.b.Path, "printf c | dd of=clone/f conv=notrunc status=none; printf w | dd of=v/f conv=notrunc status=none")
	s.Tool("mirror", "--once", ":/v", ":/mirrored").Must()
	s.wantCached("clone/f", append([]byte{'c'}, first[1:]...))
	s.wantCached("mirrored/f", append([]byte{'w'}, first[1:]...))
}

func TestDiskCacheOutlastsItsMount(t *testing.T) {
	s := newCacheScene(t)
	s.Shell(s.b.Path, "mkdir -p d/e; head -c 5000000 /dev/urandom >d/large; echo small >d/e/small; touch d/empty; ln -s large d/link; mkfifo d/fifo")
	s.b.Remount() // so that the master knows the files to be closed
	all := warmUp{Files: 3, Bytes: 5000006, Cached: 5000006, Fetched: 5000006}
	for _, step := range []func(){func() {}, s.restart, s.a.Crash, s.a.Remount} {
		step()
		if got := s.warmUp("d"); got != all {
			t.Errorf("got %+v, want %+v", got, all)
		}
		all.Fetched = 0
	}
	sum := s.Shell(s.b.Path, "cat d/large d/e/small | md5sum")
	for _, p := range s.Chunkservers {
		p.Kill()
	}
	if got := s.Shell(s.a.Path, "cat d/large d/e/small | md5sum"); got != sum {
		t.Error("without chunkservers it reads other bytes")
	}
}

// Counted twice, the large file would not fit.
func TestWarmUpCountsEachFileOnce(t *testing.T) {
	s := newCacheScene(t)
	s.Shell(s.b.Path, "mkdir -p d/e; head -c 9000000 /dev/urandom >d/large; ln d/large d/e/link; echo small >d/e/small; ln -s d alias")
	s.b.Remount()
	all := warmUp{Files: 2, Bytes: 9000006, Cached: 9000006, Fetched: 9000006}
	for _, names := range [][]string{{"d"}, {"d", "d"}, {"alias", "d"}, {"d", "d/e", "d/e/small"}, {"d/e/small", "d/e", "d"}} {
		if got := s.warmUp(names...); got != all {
			t.Errorf("%v: got %+v, want %+v", names, got, all)
		}
		all.Fetched = 0
	}
}

func TestWarmUpFollowsLinksToFiles(t *testing.T) {
	s := newCacheScene(t)
	s.Shell(s.b.Path, `mkdir blobs model; echo weights >blobs/1; echo unused >blobs/2; cd model; echo {} >config
		ln -s ../blobs/1 weights; ln -s weights again; ln -s config before; ln -s config later
		ln -s ../blobs directory; ln -s absent dangling; ln -s loop loop; ln -s /etc/passwd outside`)
	s.b.Remount()
	if got, want := s.warmUp("model"), (warmUp{Files: 2, Bytes: 11, Cached: 11, Fetched: 11}); got != want {
		t.Errorf("the model: got %+v, want %+v", got, want)
	}
	if got := s.warmUp("blobs", "model"); got.Files != 3 || got.Bytes != 18 || got.Cached != 18 {
		t.Errorf("with the blobs: got %+v, want 18 bytes in 3 files", got)
	}
}

// The limit would delay the call for over an hour.
func TestWarmUpEndsAtASignal(t *testing.T) {
	s := newCacheScene(t)
	s.Shell(s.b.Path, "head -c 4M /dev/urandom >f")
	s.b.Remount()
	dir := filepath.Join(s.Dir, "cache")
	limited := s.Mount("--cache-dir", dir, "-o", "read-limit=1KiB/s")
	job := s.Tool("warmup", filepath.Join(limited.Path, "f"))
	cluster.Until(t, cluster.StartLimit, "warmup waits for the limit", func() error {
		if s.Shell(s.Dir, "find cache -type f -size +512k 2>/dev/null || true") == "" {
			return errors.New("it has fetched nothing")
		}
		return nil
	})
	job.Signal(unix.SIGINT)
	if out, err := job.Wait(cluster.StopLimit); err == nil || !strings.Contains(out, "interrupted by a signal") {
		t.Errorf("got %v: %s", err, out)
	}
}

func TestWarmUpSaysWhatIsWrong(t *testing.T) {
	s := newCacheScene(t)
	s.Shell(s.b.Path, "truncate -s 20M large; echo data >open; echo data >small")
	s.b.Remount()
	s.refuses("does not fit", "warmup", filepath.Join(s.a.Path, "large"))
	if used := s.Shell(s.dir, "find . -type f -printf '%b\\n' | awk '{n += $1} END {print (n * 512 <= 16 * 2^20 + 8192 && n * 512 > 8 * 2^20)}'"); strings.TrimSpace(used) != "1" {
		t.Errorf("the cache takes %s", s.Shell(s.dir, "du -sh"))
	}
	s.write(s.open(s.b, "open", unix.O_WRONLY), 0, "x")
	s.refuses("open for writing", "warmup", filepath.Join(s.a.Path, "open"))
	s.refuses("no disk cache", "warmup", s.b.Path)
	s.refuses("not in a DistriFS mount", "warmup", s.dir)
	s.refuses("no such file", "warmup", filepath.Join(s.a.Path, "absent"))
	for _, want := range []string{"absent: no such file", "cached 5 B of 5 B in 1 file", "1 path could not be loaded"} {
		s.refuses(want, "warmup", filepath.Join(s.a.Path, "absent"), filepath.Join(s.a.Path, "small"))
	}
	s.refuses("not in the same mount", "warmup", s.a.Path, s.b.Path)

	second := s.Mount("--cache-dir", s.dir)
	s.refuses("held by process", "warmup", filepath.Join(second.Path, "small"))
	s.holds(second, "small", "data\n")
	unusable := s.Mount("--cache-dir", "/dev/null/cache")
	s.refuses("not a directory", "warmup", filepath.Join(unusable.Path, "small"))
	s.refuses("cached 0 B of 20 MiB in 2 files", "warmup", filepath.Join(unusable.Path, "small"), filepath.Join(unusable.Path, "large"))
	s.holds(unusable, "small", "data\n")
}

// A stopped mount stands for the disk.
func TestHungCacheDiskBlocksNoRead(t *testing.T) {
	cluster.NeedsLeases(t)
	s := newScene(t)
	s.Shell(s.a.Path, "mkdir d; echo cached >d/cached; echo new >d/new")
	s.a.Remount()
	disk := s.Mount("-o", "subtype=disk")
	reader := s.Mount("--cache-dir", filepath.Join(disk.Path, "cache"))
	s.Tool("warmup", filepath.Join(reader.Path, "d/cached")).Must()
	s.Shell(reader.Path, "ls -l d")
	disk.Pause()
	defer disk.Resume()
	if got := s.Shell(reader.Path, "cat d/cached d/new"); got != "cached\nnew\n" {
		t.Errorf("read %q", got)
	}
	if log := reader.Output(); !strings.Contains(log, "on a FUSE or network filesystem") {
		t.Errorf("no warning in the log:\n%s", log)
	}
}

func TestBadCacheOptions(t *testing.T) {
	t.Parallel()
	c := cluster.Bare(t)
	for options, want := range map[string]string{
		"cache-size=1G":                     "cache-size needs cache-dir",
		"cache-dir=":                        "missing value",
		"cache-dir=/c,cache-size=lots":      "is not a size",
		"cache-dir=/c,cache-size=-1G":       "is not a size",
		"cache-dir=/c,cache-size=0":         "at least 16MiB",
		"cache-dir=~/cache":                 "no shell has expanded",
		"cache-dir=$HOME/cache":             "no shell has expanded",
		"cache-dir=/c,no-leases":            "needs leases",
		"cache-dir=" + c.Dir + "/mnt/cache": "inside the mount point",
		"cache-dir=" + c.Dir + "/mnt":       "inside the mount point",
	} {
		options = strings.Replace(options, "=/c,", "="+c.Dir+"/cache,", 1)
		master := fmt.Sprint("127.0.0.1:", cluster.FreePort(t))
		out, err := c.Command(c.Dir, cluster.Binary(t, "distrifs-mount"), "-o", options, master, c.Dir+"/mnt").Wait(cluster.JobLimit)
		if err == nil || !strings.Contains(out, want) {
			t.Errorf("-o %s: %v: %s; want %q", options, err, out, want)
		}
	}
}
