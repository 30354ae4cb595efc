package volumes

import (
	"encoding/json"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func init() {
	cluster.Register("describe", describe)
	cluster.Register("mutate", mutate)
}

var (
	firstSeed = flag.Uint64("seed", 1, "the first seed of TestRandomHistories")
	seeds     = flag.Uint64("seeds", 3, "the number of its seeds")
)

// restoreScene is a cluster with one mount.
type restoreScene struct {
	scene
	mount string
}

func newRestoreScene(t *testing.T, masters int) restoreScene {
	cluster.NeedsRoot(t, "to give files owners")
	s := newScene(t, cluster.Options{Masters: masters})
	return restoreScene{s, s.Mount().Path}
}

func (s restoreScene) describe(dir string) string { return s.Job("describe", s.mount+"/"+dir).Must() }

// snapshot runs `distrifs snapshot` and returns its standard output alone, because a slow command
// reports its progress on standard error.
func (s restoreScene) snapshot(args ...string) string {
	s.t.Helper()
	stdout := filepath.Join(s.t.TempDir(), "stdout")
	command := []string{"-c", `exec "$@" >"$0"`, stdout, cluster.Binary(s.t, "distrifs"), "--master", s.MasterList(), "snapshot"}
	s.Command("/", "sh", append(command, args...)...).Must()
	text, err := os.ReadFile(stdout)
	expect.NoError(s.t, err)
	return string(text)
}

func (s restoreScene) holds(dir, want, when string) {
	s.t.Helper()
	if cluster.WithoutLeases() {
		time.Sleep(1100 * time.Millisecond) // the mount may keep attributes for a second
	}
	got := s.describe(dir)
	if got == want {
		return
	}
	only := func(a, b string) string {
		other := strings.Split(b, "\n")
		return strings.Join(slices.DeleteFunc(strings.Split(a, "\n"), func(line string) bool { return slices.Contains(other, line) }), "\n")
	}
	s.t.Fatalf("%s, %s has\n%s\ninstead of\n%s", when, dir, only(got, want), only(want, got))
}

func (s restoreScene) snapshotRefuses(reason string, args ...string) {
	s.t.Helper()
	out, err := s.Tool(append([]string{"snapshot"}, args...)...).Wait(cluster.JobLimit)
	if err == nil || !strings.Contains(out, reason) || strings.Count(out, "\n") != 1 {
		s.t.Errorf("snapshot %q: %v, %q; want one line with %q", args, err, out, reason)
	}
}

// The mount that has made and cached each state must see the restored one.
func TestRandomHistories(t *testing.T) {
	cluster.WithRaceDetector(t)
	cluster.NeedsRoot(t, "to give files owners")
	t.Parallel()
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		t.Run(fmt.Sprint("seed", seed), func(t *testing.T) {
			s := newScene(t, cluster.Options{Plain: seed != *firstSeed}) // all seeds run the same goroutines
			restoreScene{s, s.Mount().Path}.randomHistory(rand.New(rand.NewPCG(seed, 1)))
		})
	}
}

func (s restoreScene) randomHistory(random *rand.Rand) {
	s.Shell(s.mount, "mkdir v")
	var states []string
	for round := range 6 {
		s.Job("mutate", s.mount+"/v", fmt.Sprint(random.Uint64())).Must()
		states = append(states, s.describe("v"))
		s.snapshot("create", ":/v", fmt.Sprint(round))
		s.Job("mutate", s.mount+"/v", fmt.Sprint(random.Uint64())).Must()
		target := random.IntN(len(states))
		s.snapshot("restore", ":/v", fmt.Sprint(target))
		s.holds("v", states[target], fmt.Sprintf("restored to %d in round %d", target, round))
	}
	for round, want := range states {
		copy := fmt.Sprint("v-", round)
		s.snapshot("clone", ":/v", fmt.Sprint(round), ":/"+copy)
		s.holds(copy, want, "cloned")
		s.Job("mutate", s.mount+"/"+copy, fmt.Sprint(round)).Must()
		s.holds(fmt.Sprint("v/.snapshots/", round), want, "after changes to its clone")
	}
	s.Tool("fsck").Must()
}

func TestRestoreKeepsInodesAndCanBeUndone(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 1)
	s.Shell(s.mount, `mkdir -p v/a/b; head -c 3000000 /dev/urandom >v/a/b/big; echo one >v/f`)
	const inodes = `stat -c %i v/a v/a/b v/a/b/big v/f`
	before, numbers := s.describe("v"), s.Shell(s.mount, inodes)
	s.snapshot("create", s.mount+"/v", "s")
	s.Shell(s.mount, `cd v; mv a/b b; mv a b/a; echo two >f; echo new >g`)
	after := s.describe("v")

	var report struct{ Previous string }
	expect.NoError(t, json.Unmarshal([]byte(s.snapshot("restore", s.mount+"/v", "s", "--json")), &report))
	s.holds("v", before, "restored")
	if got := s.Shell(s.mount, inodes); got != numbers {
		t.Errorf("the inodes were\n%sand are\n%s", numbers, got)
	}
	s.snapshot("restore", ":/v", report.Previous)
	s.holds("v", after, "restored to the safety snapshot")

	files := len(s.ChunkFiles())
	s.snapshot("clone", ":/v", "s", s.mount+"/copy")
	if now := len(s.ChunkFiles()); now > files {
		t.Errorf("a clone made %d chunks", now-files)
	}
}

func TestRestoreAcrossANewVolume(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 1)
	s.Shell(s.mount, `mkdir -p v/{tree/sub,inner}; cd v; echo 1 >tree/sub/f; ln tree/sub/f tree/g; echo 2 >file; echo 3 >inner/out; echo 4 >tree/h`)
	want := s.describe("v")
	s.snapshot("create", ":/v", "s")
	s.Shell(s.mount, `cd v; mv tree file inner; mv inner/out .; mv inner/tree/h h; echo 5 >>inner/tree/g; echo 6 >inner/tree/new`)
	s.Tool("volume", "create", ":/v/inner").Must()
	s.snapshot("restore", ":/v", "s")
	s.holds("v", want, "restored")
	s.Tool("fsck").Must()
}

func TestRestoreReportsHardLinksThatAVolumeSplits(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 1)
	s.Shell(s.mount, `mkdir -p v/inner; echo 1 >v/f; ln v/f v/inner/f`)
	want := s.describe("v")
	s.snapshot("create", ":/v", "s")
	s.Shell(s.mount, `rm v/f`)
	s.Tool("volume", "create", ":/v/inner").Must()
	s.snapshotRefuses(`"f": it has become a copy`, "restore", ":/v", "s")
	s.Shell(s.mount, `cmp v/f v/inner/f; mv v/inner away`)
	s.snapshot("restore", ":/v", "s")
	s.holds("v", want, "restored without the volume")
}

func TestRestoreRespectsVolumesAndQuotas(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 1)
	s.Shell(s.mount, `mkdir v; head -c 1M /dev/urandom >v/big`)
	want := s.describe("v")
	s.snapshot("create", ":/v", "s")
	s.Shell(s.mount, `rm v/big; mkdir v/inner; touch v/inner/f`)
	s.Tool("volume", "create", ":/v/inner").Must()
	before := s.describe("v")
	s.snapshotRefuses(`"inner": this volume would be removed`, "restore", ":/v", "s")
	s.holds("v", before, "after the refusal")

	s.Tool("volume", "remove", ":/v/inner").Must()
	s.Tool("quota", "set", ":/v", "--bytes", "100K").Must()
	s.snapshotRefuses("raise the quota", "restore", ":/v", "s")
	s.snapshotRefuses("quota", "clone", ":/v", "s", ":/v/copy")
	if out := s.Shell(s.mount, `! cp v/.snapshots/s/big v/cp 2>&1`); !strings.Contains(out, "quota exceeded") {
		t.Errorf("cp out of a snapshot, beyond the quota: %q", out)
	}
	s.Tool("quota", "set", ":/v", "--bytes", "2M").Must()
	s.snapshot("restore", ":/v", "s")
	s.holds("v", want, "restored with a higher quota")
}

func TestRestoreTrashesNamesAsTheyWere(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 1)
	s.Shell(s.mount, `mkdir -p v/d/e; touch v/d/e/f`)
	s.snapshot("create", ":/v", "s")
	s.Shell(s.mount, `rm -r v/d; mkdir -p v/d/e; touch v/d/e/newer`)
	s.Tool("trash", "set", ":/v", "--keep", "1h").Must()
	s.snapshot("restore", ":/v", "s")
	if out := s.Tool("trash", "list", ":/v").Must(); !strings.Contains(out, "d/e/newer") || strings.Contains(out, ".distrifs") {
		t.Errorf("the trash has\n%s", out)
	}
}

func TestDiff(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 1)
	s.Shell(s.mount, `mkdir -p v/{dir,gone,quiet}; cd v; touch dir/inside gone/f quiet/{same,written} replaced linked`)
	s.snapshot("create", ":/v", "old")
	s.Shell(s.mount, `cd v; mv dir moved; rm -r gone; echo x >quiet/written; ln quiet/written also; touch t; mv t replaced; ln linked $'two\nlines'`)
	s.snapshot("create", ":/v", "new")
	const want = `M ./
+ also
- gone/
- gone/f
R dir/ -> moved/
M quiet/written
- replaced
+ replaced
+ "two\nlines"
`
	if got := s.snapshot("diff", ":/v", "old", "new"); got != want {
		t.Errorf("got\n%swant\n%s", got, want)
	}
	if got := s.snapshot("diff", ":/v", "old", "old", "--json"); got != "[]\n" {
		t.Errorf("a snapshot differs from itself: %s", got)
	}
	type row struct {
		Change, Path, From string
		Directory          bool
	}
	var rows []row
	err := json.Unmarshal([]byte(s.snapshot("diff", ":/v", "new", "old", "--json")), &rows)
	if err != nil || !slices.Contains(rows, row{"renamed", "dir", "moved", true}) || !slices.Contains(rows, row{"added", "gone/f", "", false}) {
		t.Errorf("the reverse diff is %v, %v", rows, err)
	}
}

func TestBadInputChangesNothing(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 1)
	s.Shell(s.mount, `mkdir v plain; echo data >v/f; touch file`)
	s.snapshot("create", ":/v", "s")
	s.Shell(s.mount, `echo more >>v/f; touch v/g; chattr +i v/f`)
	want, list := s.describe("."), s.snapshot("list", ":/v")
	s.snapshotRefuses(`no snapshot named "t"`, "restore", ":/v", "t")
	s.snapshotRefuses(`no snapshot named "t"`, "clone", ":/v", "t", ":/copy")
	s.snapshotRefuses(`no snapshot named ""`, "diff", ":/v", "", "s")
	s.snapshotRefuses(`no snapshot named "t"`, "diff", ":/v", "s", "t")
	s.snapshotRefuses(`"f": it is immutable`, "restore", ":/v", "s")
	s.snapshotRefuses("snapshot", "restore", ":/plain", "s")
	s.snapshotRefuses("exists already", "clone", ":/v", "s", ":/plain")
	s.snapshotRefuses("exists already", "clone", ":/v", "s", ":/")
	s.snapshotRefuses("not found", "clone", ":/v", "s", ":/missing/copy")
	s.snapshotRefuses("not a directory", "clone", ":/v", "s", ":/file/copy")
	s.snapshotRefuses("too long", "clone", ":/v", "s", ":/"+strings.Repeat("n", 256))
	s.snapshotRefuses("read-only", "clone", ":/v", "s", ":/v/.snapshots/s/copy")
	s.holds(".", want, "after the refusals")
	if now := s.snapshot("list", ":/v"); now != list {
		t.Errorf("the snapshots were\n%sand are\n%s", list, now)
	}
}

// pauseMidway runs a command, and stops it once a pattern matches a file.
func (s restoreScene) pauseMidway(pattern string, args ...string) *cluster.Job {
	job := s.Tool(append([]string{"snapshot"}, args...)...)
	s.Shell(s.mount, `until compgen -G "`+pattern+`" >/dev/null; do :; done`)
	job.Signal(syscall.SIGSTOP)
	return job
}

func TestInterruptions(t *testing.T) {
	cluster.WithRaceDetector(t)
	s := newRestoreScene(t, 3)
	s.Shell(s.mount, `mkdir v; cd v; mkdir -p d{1..600}/sub; for d in d*; do echo $d >$d/f; echo $d >$d/sub/f; done`)
	want := s.describe("v")
	s.snapshot("create", ":/v", "s")

	s.Shell(s.mount, `rm -r v/*`)
	job := s.pauseMidway("v/d*", "restore", ":/v", "s")
	if out := s.Shell(s.mount, `! touch v/intruder 2>&1`); !strings.Contains(out, "Read-only") {
		t.Errorf("a write during a restore: %q", out)
	}
	s.FailOver(cluster.KillLeader)()
	job.Signal(syscall.SIGCONT)
	job.Must()
	s.holds("v", want, "restored across a failover")

	s.Shell(s.mount, `rm -r v/*`)
	s.pauseMidway("v/d*", "restore", ":/v", "s").Kill()
	s.pauseMidway(".distrifs-clone-*/d*", "clone", ":/v", "s", ":/copy").Kill()
	s.Shell(s.mount, `test ! -e copy`)
	for _, args := range [][]string{{"snapshot", "restore", ":/v", "s"}, {"snapshot", "clone", ":/v", "s", ":/copy"}} {
		cluster.Until(t, cluster.JobLimit, "the killed command's lock has ended", func() error {
			out, err := s.Tool(args...).Wait(cluster.JobLimit)
			if err != nil && !strings.Contains(out, "another client is restoring or cloning the volume") &&
				!strings.Contains(out, "another client is restoring, cloning or mirroring to it") {
				t.Fatalf("%q: %v: %s", args, err, out)
			}
			return err
		})
	}
	s.holds("v", want, "restored again")
	s.holds("copy", want, "cloned again")
	if got := s.Shell(s.mount, `ls -A`); got != "copy\nv\n" {
		t.Errorf("the root holds %q", got)
	}
	s.Tool("fsck").Must()
}
