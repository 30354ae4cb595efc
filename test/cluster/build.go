package cluster

import (
	"flag"
	"fmt"
	"hash/crc32"
	"os"
	"os/exec"
	"path/filepath"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// binariesVariable names a folder with programs that were built already, so that not every
// package builds its own: in "race" with the race detector, in "plain" without. test/run
// sets it.
const binariesVariable = "DISTRIFS_TEST_BINARIES"

// raceVariable overrides RaceEvery.
const raceVariable = "DISTRIFS_TEST_RACE"

// binaries is where the programs under test are, built at the first need.
var binaries struct {
	main       bool     // Main runs, and will remove the folders
	plain      bool     // set by WithoutRaceDetector
	exceptions sync.Map // the names of the tests that called WithRaceDetector

	withRace, withoutRace programs
}

// programs is a directory with one build of all programs.
type programs struct {
	once sync.Once
	dir  string // set by once
	made bool   // the directory was made here
	err  error
}

// Main is the TestMain of a package that uses the harness: it runs a registered
// function if this process is a job, and otherwise the tests.
func Main(m *testing.M) {
	runJobFunction()
	hideDefaultCredentials()
	binaries.main = true
	limitParallelism()
	code := m.Run()
	for _, p := range []*programs{&binaries.withRace, &binaries.withoutRace} {
		if p.made {
			os.RemoveAll(p.dir)
		}
	}
	os.Exit(code)
}

// limitParallelism lowers the default of -parallel on large machines, because the ports of one
// process suffice for only so many clusters.
func limitParallelism() {
	const most = 8
	if parallel := flag.Lookup("test.parallel").Value; !flag.Parsed() && parallel.(flag.Getter).Get().(int) > most {
		_ = parallel.Set(strconv.Itoa(most)) // a number is always valid
	}
}

// WithoutRaceDetector selects programs built without the race detector, which makes them several
// times faster. A package that tests semantics rather than concurrency calls it from init.
func WithoutRaceDetector() { binaries.plain = true }

// WithRaceDetector exempts a test and its subtests from WithoutRaceDetector. The top-level test calls
// it before it starts a program.
func WithRaceDetector(t testing.TB) { binaries.exceptions.Store(t.Name(), true) }

// wantsPlain reports whether WithoutRaceDetector applies to a test.
func wantsPlain(t testing.TB) bool {
	topLevel, _, _ := strings.Cut(t.Name(), "/")
	_, exempt := binaries.exceptions.Load(topLevel)
	return binaries.plain && !exempt
}

// raceEvery is set by RaceEvery; 0 means all tests.
var raceEvery uint32

// RaceEvery keeps the race detector in the servers and mounts of one test in n, chosen by the test's
// name, because it triples their CPU time. A package calls it from init. DISTRIFS_TEST_RACE=1
// selects all tests, and DISTRIFS_TEST_RACE=0 none. DISTRIFS_TEST_RACE=only keeps the choice, and
// skips the tests whose clusters would run without the race detector.
func RaceEvery(n uint32) { raceEvery = n }

func raceByDefault(t testing.TB) bool {
	if value := os.Getenv(raceVariable); value != "" && value != "only" {
		return value != "0"
	}
	return raceEvery == 0 || crc32.ChecksumIEEE([]byte(t.Name()))>>8%raceEvery == 0
}

// NeedsProgram skips a test if a program is not installed. test/run lists the skip, and fails
// for it in CI.
func NeedsProgram(t testing.TB, name string) {
	t.Helper()
	if _, err := exec.LookPath(name); err != nil {
		t.Skipf("needs %s, which is not installed", name)
	}
}

// Binary gives the path of one of our programs.
func Binary(t testing.TB, name string) string {
	t.Helper()
	if testing.Short() && inSystemSuite() {
		t.Skip("a system test; run it without -short")
	}
	if !binaries.main {
		t.Fatal("the package needs: func TestMain(m *testing.M) { cluster.Main(m) }")
	}
	built := os.Getenv(binariesVariable)
	race := !wantsPlain(t) && os.Getenv(raceVariable) != "0" && (built != "" || raceEnabled)
	p := &binaries.withoutRace
	if race {
		p = &binaries.withRace
	}
	p.once.Do(func() { p.find(built, race) })
	if p.err != nil {
		t.Fatal(p.err)
	}
	path := filepath.Join(p.dir, name)
	// Looking at it also tells go test that a cached result is not that of another program.
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("%v: built by make test, or by the test itself if %s is not set", err, binariesVariable)
	}
	return path
}

// inSystemSuite reports whether the tested package is below a directory named test. test/run runs
// those without -short, and all others only with it.
func inSystemSuite() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && strings.Contains(info.Path, "/test/")
}

// find takes the programs from the directory built, or builds them if that is empty.
func (p *programs) find(built string, race bool) {
	if built != "" {
		p.dir = filepath.Join(built, map[bool]string{false: "plain", true: "race"}[race])
		return
	}
	if p.dir, p.err = os.MkdirTemp("", "distrifs-binaries-"); p.err != nil {
		return
	}
	p.made = true
	p.err = build(p.dir, race)
}

// build builds programs that check their invariants, unless benchmarks are to run them.
func build(dir string, race bool) error {
	root, err := ModuleRoot()
	if err != nil {
		return err
	}
	args := []string{"build", "-o", dir + "/"}
	if race {
		args = append(args, "-race")
	} else if flag.Lookup("test.bench").Value.String() == "" {
		args = append(args, "-ldflags", "-X github.com/distrifs/distrifs/internal/invariant.linked=on")
	}
	cmd := exec.Command("go", append(args, "./cmd/...")...)
	cmd.Dir = root
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("go %s: %w\n%s", strings.Join(args, " "), err, out)
	}
	return nil
}

// ModuleRoot is the folder of the main module's go.mod, also for the tests of another module.
func ModuleRoot() (string, error) {
	out, err := exec.Command("go", "list", "-m", "-f", "{{.Dir}}", "github.com/distrifs/distrifs").Output()
	if err != nil {
		return "", fmt.Errorf("go list -m: %w", err)
	}
	return strings.TrimSpace(string(out)), nil
}
