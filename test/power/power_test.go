package power

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var (
	cuts  = flag.Int("power.cuts", 3, "the number of cuts, at all sites together")
	seed  = flag.Uint64("power.seed", 1, "the seed of the first site")
	sites = flag.Int("power.sites", 1, "the number of sites that run side by side")
)

// maxSites have enough ports in one process.
const maxSites = 10

func TestPowerCuts(t *testing.T) {
	if *cuts < 1 || *sites < 1 || *sites > maxSites {
		t.Fatalf("%d cuts at %d sites: want at least one cut, and 1 to %d sites", *cuts, *sites, maxSites)
	}
	needsDisks(t)
	for _, program := range []string{"git", "sqlite3", "rsync"} {
		cluster.NeedsProgram(t, program)
	}
	t.Parallel()
	var all sync.WaitGroup
	for i := range min(*sites, *cuts) {
		seed, share := *seed+uint64(i), (*cuts+*sites-1-i) / *sites
		all.Go(func() {
			t.Run(fmt.Sprint("seed-", seed), func(t *testing.T) {
				w := newWorkload(t, seed)
				for n := 1; n <= share; n++ {
					w.round(n)
				}
				w.finish()
			})
		})
	}
	all.Wait()
}

// workload is a site with every feature, and the programs on it.
type workload struct {
	*site
	mount   *cluster.Mount
	mirror  *cluster.Job
	ledgers map[string]ledger // by program
}

func newWorkload(t *testing.T, seed uint64) *workload {
	s := newSite(t, seed, cluster.Options{Masters: 3, Chunkservers: 5, Racks: 5, Labels: []string{"hdd", "ssd"}})
	cache := filepath.Join(s.Dir, "cache")
	s.addDisk(cache)
	t.Cleanup(func() { expect.NoError(t, unix.Unmount(cache, unix.MNT_DETACH)) })
	w := &workload{site: s, mount: s.Mount("-o", "cache-dir="+cache+",cache-size=64MiB"), ledgers: map[string]ledger{}}
	for _, name := range programNames() {
		s.Tool("mkdir", ":/"+name).Must()
		w.ledgers[name] = ledger{}
	}
	s.Tool("quota", "set", ":/", "--bytes", "10G", "--inodes", "1M", "--total", "20G").Must()
	s.Tool("trash", "set", ":/", "--keep", "1m", "--max", "8M").Must()
	for _, dir := range []string{":/rsync", ":/image"} {
		s.Tool("policy", "set", dir, "--replicas", "2", "--label", "ssd", "--cold-label", "hdd", "--erasure", "2+1", "--after", "1s").Must()
	}
	w.check()
	w.startMirror()
	return w
}

// mirrorCommand mirrors within the site, so that the cuts hit the target too.
func (w *workload) mirrorCommand(before string, after ...string) *cluster.Job {
	return w.Tool(slices.Concat(strings.Fields(before), []string{w.MasterList() + ":/rsync", w.MasterList() + ":/mirror"}, after)...)
}

func (w *workload) startMirror() {
	w.mirror = w.mirrorCommand("mirror", "--every", "10s", "--keep", "1")
	w.jobs = append(w.jobs, w.mirror)
}

// round is work, a cut, the return and the checks.
func (w *workload) round(n int) {
	// Most cuts come amid work. The others come at any time up to the servers' background sync.
	steps, idle, again := 3+w.random.IntN(10), w.random.IntN(4) == 0, w.random.IntN(6) == 0
	jobs := w.work(steps, idle)
	if idle {
		time.Sleep(w.upTo(7 * time.Second))
	}
	if w.mirror.Done() {
		w.t.Fatalf("the mirror has ended: %s", w.mirror.Output())
	}
	w.t.Logf("%s: cut %d after %d steps; idle: %v; again during the start: %v", time.Now().Format("15:04:05.000"), n, steps, idle, again)
	w.cut()
	for name, job := range jobs {
		w.record(name, job.Output())
	}
	if again {
		w.startServers(0)
		time.Sleep(w.upTo(4 * time.Second))
		w.cut()
	}
	w.startServers(w.upTo(500 * time.Millisecond))
	w.WaitAlive()
	w.startMirror()
	w.awaitHealth()
	w.toggleAsyncClose()
	w.mount.Launch()
	w.mount.WaitReady()
	w.check()
	w.awaitHealth()
	w.Tool("fsck").Must()
}

// toggleAsyncClose gives every other round that option. The programs expect the same with it.
func (w *workload) toggleAsyncClose() {
	options := &w.mount.Args[slices.Index(w.mount.Args, "-o")+1]
	var had bool
	if *options, had = strings.CutSuffix(*options, ",async-close"); !had {
		*options += ",async-close"
	}
}

// work returns when every program has made that many steps. Unless they are to stop there, they go on.
func (w *workload) work(steps int, stop bool) map[string]*cluster.Job {
	limit := 4 * steps // bounds the data while one program is slow
	if stop {
		limit = steps
	}
	jobs := map[string]*cluster.Job{}
	for _, name := range programNames() {
		jobs[name] = w.start("work", name, order{Seed: w.random.Uint64(), Steps: limit})
		w.jobs = append(w.jobs, jobs[name])
	}
	for step := 1; step <= steps; step++ { // the limit is for one step
		cluster.Until(w.t, cluster.JobLimit, "the programs have made their next step", func() (err error) {
			for name, job := range jobs {
				if job.Done() {
					job.Must()
				} else if done := strings.Count(job.Output(), finished+" "); done < step || stop && step == steps {
					err = fmt.Errorf("%s has made %d of %d", name, done, steps)
				}
			}
			return err
		})
	}
	return jobs
}

func (w *workload) start(function, name string, o order) *cluster.Job {
	o.Program, o.Dir, o.Ledger = name, filepath.Join(w.mount.Path, name), w.ledgers[name]
	o.Scratch, o.Tool = filepath.Join(w.Dir, name+".scratch"), []string{cluster.Binary(w.t, "distrifs"), "--master", w.MasterList()}
	text, err := json.Marshal(o)
	expect.NoError(w.t, err)
	return w.Job(function, string(text))
}

func (w *workload) record(name, output string) {
	w.t.Helper()
	if err := w.ledgers[name].read(output); err != nil {
		w.t.Fatalf("%s: %v", name, err)
	}
}

// check reads everything before the programs clean up. In an empty directory, they set themselves up.
func (w *workload) check() {
	if out, err := w.Job("read", w.mount.Path).Wait(cluster.JobLimit); err != nil {
		w.t.Fatalf("not every file can be read: %v\n%s", err, out)
	}
	jobs := map[string]*cluster.Job{}
	for _, name := range programNames() {
		jobs[name] = w.start("check", name, order{})
	}
	for name, job := range jobs {
		if out, err := job.Wait(cluster.JobLimit); err != nil {
			w.t.Errorf("%s, with the acknowledgements %v: %v\n%s", name, w.ledgers[name], err, out)
		} else {
			w.record(name, out)
		}
	}
	if w.t.Failed() {
		w.t.FailNow()
	}
}

// finish makes the checks that cost too much for each cut, and shows that the features were in use.
func (w *workload) finish() {
	w.mirror.Kill()
	w.Shell(w.mount.Path, "sync .")
	w.mirrorCommand("mirror", "--once", "--keep", "1").Must()
	w.mirrorCommand("mirror verify").Must()
	if usage := w.WaitPolicy(recoveryLimit, "/image"); usage.GetCold().GetChunks() == 0 {
		w.t.Errorf("nothing is on the cold tier: %v", usage)
	}
	w.Tool("fsck", "--compare").Must()
	if events := w.Tool("events").Must(); strings.Contains(events, "keeps a damaged replica") {
		w.t.Errorf("data that was never synced is reported as damage:\n%s", events)
	}
	for _, name := range slices.Sorted(maps.Keys(w.ledgers)) {
		w.t.Logf("%s: %d steps", name, w.ledgers[name][begun])
	}
}
