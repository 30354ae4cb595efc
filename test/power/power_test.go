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
					w.round(n, planOf(seed, n))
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
	seed    uint64
	mount   *cluster.Mount
	mirror  *cluster.Job
	targets []*cluster.Process      // the three chunkservers that have the data of the aimed programs
	working map[string]*cluster.Job // by program, until their output is recorded
	ledgers map[string]ledger       // by program
}

// newWorkload gives odd seeds two more chunkservers, as spares and as a fast tier.
func newWorkload(t *testing.T, seed uint64) *workload {
	o := cluster.Options{Masters: 3, Chunkservers: 3, Racks: 5, Labels: []string{"hdd"}}
	tiers := []string{"--label", "hdd"}
	if seed%2 == 1 {
		o.Chunkservers, o.Labels = 5, []string{"hdd", "ssd"}
		tiers = []string{"--label", "ssd", "--cold-label", "hdd", "--replicas", "2"}
	}
	s := newSite(t, seed, o)
	w := &workload{site: s, seed: seed, working: map[string]*cluster.Job{}, ledgers: map[string]ledger{}}
	for _, p := range s.Chunkservers {
		if slices.Contains(p.Args, "hdd") {
			second := s.addDisk(p.Name+"b", s.disksOf(p)[0].filesystem)
			p.Args, w.targets = append(p.Args, "--dir", second), append(w.targets, p)
		}
	}
	for _, p := range s.servers() {
		p.Args = append(p.Args, "--http", profileAddress(p), "--pprof")
	}
	s.Restart()
	cache := s.addDisk("cache", filesystems[s.random.IntN(len(filesystems))])
	w.mount = s.Mount("-o", "cache-dir="+cache+",cache-size=64MiB")
	for _, name := range programNames() {
		w.ledgers[name] = ledger{}
	}
	s.Shell(w.mount.Path, "mkdir "+strings.Join(programNames(), " ")+"; sync .")
	s.Tool("quota", "set", ":/", "--bytes", "10G", "--inodes", "1M", "--total", "20G").Must()
	s.Tool("trash", "set", ":/", "--keep", "1m", "--max", "8M").Must()
	setPolicy := func(dir string, args ...string) { s.Tool(append([]string{"policy", "set", dir}, args...)...).Must() }
	for _, dir := range []string{":/rsync", ":/image"} {
		setPolicy(dir, append([]string{"--erasure", "2+1", "--after", "1s"}, tiers...)...)
	}
	setPolicy(":/archive", "--label", "hdd", "--erasure", "2+1", "--after", "1s")
	for _, dir := range []string{":/journals", ":/batch", ":/clones"} {
		setPolicy(dir, "--label", "hdd")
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
func (w *workload) round(n int, p plan) {
	// Most cuts come amid work. Before the others, the programs stop for up to a background sync.
	steps, idle, again := 3+w.random.IntN(6), w.random.IntN(4) == 0, w.random.IntN(6) == 0
	victim := w.victimOf(p)
	late := w.chooseLate(victim)
	w.work(steps, idle)
	if idle {
		time.Sleep(w.upTo(7 * time.Second))
	}
	if w.mirror.Done() {
		w.t.Fatalf("the mirror has ended: %s", w.mirror.Output())
	}
	flush := w.strike(p.aim, victim)
	w.logf("cut %d during a %s on %s, in its flush %d on %s; idle: %v; again during the start: %v; late: %v",
		n, p.aim.name, p.filesystem, flush, victim.Name, idle, again, namesOf(late))
	for name := range w.working {
		w.collect(name)
	}
	if again {
		w.startServers(0)
		time.Sleep(w.upTo(4 * time.Second))
		w.cut()
	}
	w.startServers(w.upTo(300*time.Millisecond), late...)
	w.WaitAlive()
	if p.aim.undo != nil {
		p.aim.undo(w, victim)
	}
	w.startMirror()
	w.awaitHealth()
	w.toggleAsyncClose()
	w.mount.Launch()
	w.mount.WaitReady()
	w.check()
	w.awaitHealth()
	w.Tool("fsck", "--compare").Must()
	// The master rightly warns of a torn replica once it has given up on the others.
	gaveUp := slices.ContainsFunc(late, func(p *cluster.Process) bool { return slices.Contains(w.Chunkservers, p) })
	if events := w.Tool("events").Must(); !gaveUp && strings.Contains(events, "keeps a damaged replica") {
		w.t.Errorf("data that was never synced is reported as damage:\n%s", events)
	}
}

// chooseLate returns the servers that come back late. A chunkserver that was cut in mid-operation
// does the most harm if it is alone with the masters.
func (w *workload) chooseLate(victim *cluster.Process) []*cluster.Process {
	isLate := [...]func(p *cluster.Process) bool{
		func(*cluster.Process) bool { return false },
		func(*cluster.Process) bool { return w.random.IntN(3) == 0 },
		func(p *cluster.Process) bool { return p != victim && slices.Contains(w.Chunkservers, p) },
	}[w.random.IntN(3)]
	return slices.DeleteFunc(w.servers(), func(p *cluster.Process) bool { return !isLate(p) })
}

func namesOf(servers []*cluster.Process) (names []string) {
	for _, p := range servers {
		names = append(names, p.Name)
	}
	return names
}

// toggleAsyncClose gives every other round that option. The programs expect the same with it.
func (w *workload) toggleAsyncClose() {
	options := &w.mount.Args[slices.Index(w.mount.Args, "-o")+1]
	var had bool
	if *options, had = strings.CutSuffix(*options, ",async-close"); !had {
		*options += ",async-close"
	}
}

// work returns when the everyday programs have made that many steps. Unless they are to stop there,
// they go on.
func (w *workload) work(steps int, stop bool) {
	limit := 50 // bounds the data while the cut is delayed
	if stop {
		limit = steps
	}
	for _, name := range slices.Sorted(maps.Keys(everydayPrograms)) {
		w.begin(name, limit, 500*time.Millisecond)
	}
	for step := 1; step <= steps; step++ { // the limit is for one step
		cluster.Until(w.t, cluster.JobLimit, "the programs have made their next step", func() (err error) {
			for name, job := range w.working {
				if job.Done() {
					job.Must()
				} else if done := strings.Count(job.Output(), finished+" "); done < step || stop && step == steps {
					err = fmt.Errorf("%s has made %d of %d", name, done, steps)
				}
			}
			return err
		})
	}
}

// begin has a program make some steps, with up to that pause after each, unless it is at work.
func (w *workload) begin(name string, steps int, pause time.Duration) *cluster.Job {
	if job := w.working[name]; job != nil {
		if !job.Done() {
			return job
		}
		w.collect(name)
	}
	first := uint64(w.ledgers[name][begun]) // not from w.random, because retries depend on the timing
	job := w.start("work", name, order{Seed: w.seed<<32 + first, Steps: steps, Pause: pause})
	w.working[name], w.jobs = job, append(w.jobs, job)
	return job
}

// collect records the output of a program that has ended.
func (w *workload) collect(name string) {
	w.record(name, w.working[name].Output())
	delete(w.working, name)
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
	if usage := w.WaitPolicy(recoveryLimit, "/image"); len(w.Chunkservers) > len(w.targets) && usage.GetCold().GetChunks() == 0 {
		w.t.Errorf("nothing is on the cold tier: %v", usage)
	}
	w.Tool("fsck", "--compare").Must()
	for _, name := range slices.Sorted(maps.Keys(w.ledgers)) {
		w.t.Logf("%s: %d steps", name, w.ledgers[name][begun])
	}
}
