package sim

import (
	"cmp"
	"flag"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/invariant"
	"github.com/distrifs/distrifs/internal/testsize"
)

var (
	seedFlag     = flag.Uint64("seed", 0, "run only this seed; with -seeds, the first seed")
	seedsFlag    = flag.Int("seeds", 0, fmt.Sprintf("number of seeds; 0: %d, or %d with -short", usualSeeds, shortSeeds))
	forFlag      = flag.Duration("for", 0, "run new seeds for this long; with -seeds, a time limit")
	coresFlag    = flag.Int("cores", runtime.NumCPU(), "so many processes share the seeds; a profile shows what one of one core does")
	callsFlag    = flag.Int("calls", 30, "of each worker")
	faultsFlag   = flag.String("faults", "all", fmt.Sprintf("comma-separated kinds of faults out of %v, or none, or all", allFaults))
	mastersFlag  = flag.Int("masters", 0, "so many masters at the start, up to 5; 0: the seed chooses 1, 3 or 5")
	behindFlag   = flag.Bool("behind", false, "in all runs, and not three in four, clients answer changes of names before they are durable")
	racksFlag    = flag.Bool("racks", false, "all runs, and not one in four, have racks and storage policies")
	surveyFlag   = flag.Bool("survey", false, "go on after a failing seed, and print no timelines")
	logFlag      = flag.Bool("log", false, "show what the parts log, and the timeline")
	secureFlag   *bool // nil: the seed chooses
	featuresFlag *bool // likewise
)

func init() {
	flag.BoolFunc("secure", "all seeds are secure, or with -secure=false none; default: one in four", func(text string) error {
		on, err := strconv.ParseBool(text)
		secureFlag = &on
		return err
	})
	flag.BoolFunc("features", "all seeds have the features on, or with -features=false none; default: four in five", func(text string) error {
		on, err := strconv.ParseBool(text)
		featuresFlag = &on
		return err
	})
}

// The default is a count, not a time, so that a pass means the same on a slow machine.
const (
	usualSeeds = 40
	shortSeeds = 5
)

// G1 to G8: whatever happens, the cluster is one filesystem.
func TestSimulation(t *testing.T) {
	all := work{first: 1, count: testsize.Seeds(t, shortSeeds, usualSeeds)}
	switch {
	case *seedsFlag != 0:
		all = work{first: max(1, *seedFlag), count: *seedsFlag, budget: *forFlag}
	case *seedFlag != 0:
		all = work{first: *seedFlag, count: 1}
	case *forFlag != 0:
		all = work{first: uint64(time.Now().UnixNano()), count: math.MaxInt, budget: *forFlag}
	}
	if *mastersFlag < 0 || *mastersFlag > maxMasters {
		t.Fatalf("-masters must be between 1 and %d", maxMasters)
	}
	began := time.Now()
	done, totals := 0, map[string]int{}
	if cores := min(*coresFlag, all.count); cores > 1 {
		done = all.inProcesses(t, cores, totals)
	} else {
		done = all.run(t, totals)
	}
	for _, what := range slices.Sorted(maps.Keys(totals)) {
		t.Logf("total %s: %d", what, totals[what])
	}
	t.Logf("%d seeds, %.1f a second", done, float64(done)/time.Since(began).Seconds())
	if all.budget == 0 && done != all.count && !t.Failed() {
		t.Errorf("ran %d of %d seeds", done, all.count)
	}
}

// scenarioArgs returns the flags, other than the seed, that were set and shape a run.
func scenarioArgs() (args []string) {
	for _, name := range []string{"calls", "masters", "faults", "behind", "racks"} {
		if f := flag.Lookup(name); f.Value.String() != f.DefValue {
			args = append(args, fmt.Sprintf("-%s=%s", name, f.Value))
		}
	}
	if secureFlag != nil {
		args = append(args, fmt.Sprintf("-secure=%v", *secureFlag))
	}
	if featuresFlag != nil {
		args = append(args, fmt.Sprintf("-features=%v", *featuresFlag))
	}
	return args
}

// replayCommand returns the command that runs one seed again.
func replayCommand(seed uint64) string {
	command := fmt.Sprintf("go test ./test/sim -run '^TestSimulation$' -seed %d", seed)
	return strings.Join(append([]string{command}, scenarioArgs()...), " ")
}

// work is seeds to run.
type work struct {
	first  uint64
	count  int
	budget time.Duration // in which they are begun; 0: no limit
}

// run runs the seeds until one fails, and tells how many did not.
func (w work) run(t *testing.T, totals map[string]int) (done int) {
	defer tuneRuntime()()
	faults, err := parseFaults(*faultsFlag)
	if err != nil {
		t.Fatal(err)
	}
	began, credentials := time.Now(), credentialsDir(t)
	for done < w.count && (w.budget == 0 || time.Since(began) < w.budget) {
		if !runSeed(t, w.first+uint64(done), faults, credentials, totals) && !*surveyFlag {
			break
		}
		done++
	}
	return done
}

// inProcesses has processes run the seeds, until one fails in each.
func (w work) inProcesses(t *testing.T, count int, totals map[string]int) (done int) {
	var mu sync.Mutex
	var all sync.WaitGroup
	for i := range count {
		from, to := w.count/count*i, w.count/count*(i+1)
		if i == count-1 {
			to = w.count
		}
		all.Go(func() {
			args := []string{"-test.run", "^TestSimulation$", "-test.v", "-test.timeout", "0", "-cores", "1",
				"-seed", fmt.Sprint(w.first + uint64(from)), "-seeds", fmt.Sprint(to - from), "-for", w.budget.String(),
				fmt.Sprintf("-survey=%v", *surveyFlag), fmt.Sprintf("-log=%v", *logFlag)}
			args = append(args, scenarioArgs()...)
			output, err := exec.CommandContext(t.Context(), os.Args[0], args...).CombinedOutput()
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t.Errorf("%v:\n%s", err, output)
			}
			if found := seedsDone.FindSubmatch(output); found != nil {
				n, _ := strconv.Atoi(string(found[1]))
				done += n
			}
			for _, found := range totalLine.FindAllSubmatch(output, -1) {
				n, _ := strconv.Atoi(string(found[2]))
				totals[string(found[1])] += n
			}
		})
	}
	all.Wait()
	return done
}

var (
	seedsDone = regexp.MustCompile(`(\d+) seeds, `)
	totalLine = regexp.MustCompile(`(?m): total (.+): (\d+)$`)
)

// credentialsDir returns a directory for credentials, in memory if possible because each renewal
// syncs, and makes it the only place where clients look for any.
func credentialsDir(t *testing.T) string {
	dir, err := os.MkdirTemp("/dev/shm", "distrifs-sim-")
	if err != nil {
		dir = t.TempDir()
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	dir = filepath.Join(dir, "credentials")
	t.Setenv("DISTRIFS_CREDENTIALS", "")
	t.Setenv(auth.SearchVariable, filepath.Join(dir, adoptedDir))
	return dir
}

// runSeed runs one seed and checks what happened; false: something is wrong.
func runSeed(t *testing.T, seed uint64, faults []fault, credentials string, totals map[string]int) bool {
	defer os.RemoveAll(credentials)
	log := slog.New(slog.DiscardHandler)
	if *logFlag {
		log = slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelDebug}))
	}
	hung := time.AfterFunc(5*time.Minute, func() { // real time: a goroutine blocks on a mutex
		debug.SetTraceback("all")
		panic(fmt.Sprintf("seed %d hangs; replay: %s", seed, replayCommand(seed)))
	})
	defer hung.Stop()
	invariant.SetHint("replay: " + replayCommand(seed))
	defer invariant.SetHint("")
	var h *history
	var wrong []string
	synctest.Test(t, func(*testing.T) {
		shape := randomShape(seed)
		shape.masters, shape.twoDisks = cmp.Or(*mastersFlag, shape.masters), seed%3 == 0
		if *racksFlag && !shape.racks {
			shape.racks, shape.chunkservers = true, layouts[0]
		}
		totals[fmt.Sprintf("runs that begin with a group of %d", shape.masters)]++
		if security, chosen := randomSecurity(seed, credentials, faults); *cmp.Or(secureFlag, &chosen) {
			shape.security = security
			totals["secure runs"]++
		}
		c := shape.start(seed, log)
		h, c.namesBehind = c.history, *behindFlag || seed%4 != 0
		if err := simulate(c, *callsFlag, faults, *cmp.Or(featuresFlag, new(seed%5 != 0))); err != nil {
			wrong = append(wrong, err.Error())
		}
		totals["seconds of fake time"] += int(time.Since(h.start).Seconds())
		for _, err := range c.stop() {
			wrong = append(wrong, err.Error())
		}
	})
	for what, count := range h.counts {
		totals[what] += count
	}
	wrong = append(wrong, h.check()...)
	if len(wrong) > 0 {
		t.Errorf("seed %d failed; replay: %s", seed, replayCommand(seed))
	}
	for _, w := range wrong {
		t.Errorf("seed %d: %s", seed, w)
	}
	if *logFlag || len(wrong) > 0 && !*surveyFlag {
		t.Logf("seed %d was:\n%s", seed, h.timeline())
	}
	return len(wrong) == 0
}
