package main

import (
	"errors"
	"flag"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// The kinds of run. Each has its own defaults, and its own section in the manual.
const (
	kindMemory = "memory"
	kindDelay  = "delay"
	kindDisk   = "disk"
	kindLink   = "link"

	kindPrograms      = "programs"
	kindProgramsDelay = "programs-delay"

	kindHeadline      = "headline"
	kindHeadlineDelay = "headline-delay"
)

// defaultRate is the speed, in Mbit/s, of the links in the run that follows a full run in memory.
const defaultRate = 1000

// presets keep a run short. With a delay, a disk or limited links, it has only the workloads that
// those affect most. The link is the yardstick of its run, which therefore needs no peers.
var presets = map[string]struct {
	systems string
	only    string
	seconds float64
	scale   int
}{
	kindMemory: {"", "", 2, 20},
	kindDelay:  {"", "shared,rand_write_4k_direct", 1, 2},
	kindDisk:   {"", "seq_write,seq_read_cold,fsync_write_4k,small_write_4k_1p,sqlite", 2, 20},
	kindLink:   {reference + "," + production, "seq", 2, 40},

	kindPrograms:      {"", "", 1.2, 25},
	kindProgramsDelay: {"", "", 1.2, 6},

	kindHeadline:      {headlineSystems, headlineWorkloads, 1.2, 10},
	kindHeadlineDelay: {headlineSystems, headlineWorkloads, 1.2, 10},
}

type options struct {
	store, bin, out string
	baseline        string // directory of the build to compare with, if any
	mountOptions    string // added to each mount of DistriFS
	programs        bool   // run the workloads of programGroups, and no others
	headline        bool   // of those, only the README's
	delay           time.Duration
	rate            int // of every link in Mbit/s, or 0 for no limit
	rounds          int
	render, publish bool
	files           []string // to render

	diskType string // filesystem of a loop device for each chunkserver, if any
	servers  int    // chunkservers, if not one for each copy

	kind      string
	config    workload.Config
	workloads []*workload.Workload
	systems   []*system

	next *options // the run that follows this one, if any
}

func parseOptions(args []string, output io.Writer) (*options, error) {
	o := &options{}
	flags := flag.NewFlagSet("bench-peers", flag.ContinueOnError)
	flags.SetOutput(output)
	flags.StringVar(&o.store, "store", "/dev/shm", "`directory` in which the servers keep their data")
	flags.DurationVar(&o.delay, "delay", 0, "one-way delay of each client's link, in whole milliseconds")
	flags.BoolVar(&o.programs, "programs", false, "measure real programs instead of single operations, beside a local directory")
	flags.BoolVar(&o.headline, "headline", false, "measure the few real programs of the README's table")
	flags.StringVar(&o.mountOptions, "mount-options", "", "comma-separated `list` of further options for the mounts of DistriFS; "+hostDir+" stands for a directory of the client's own")
	flags.IntVar(&o.rate, "rate", 0, "limit every link to this many `Mbit/s`, and measure only sequential I/O on DistriFS")
	flags.StringVar(&o.bin, "bin", "bin", "`directory` of the DistriFS programs")
	flags.StringVar(&o.baseline, "baseline", "", "compare with the build of DistriFS in this `directory` instead of the peers, taking turns in each workload")
	flags.IntVar(&o.rounds, "rounds", 3, "number of rounds; the tables have medians")
	names := flags.String("systems", "", "comma-separated `list` of systems (default: all; no peers with -rate)")
	only := flags.String("only", "", "comma-separated `list` of workload groups and name prefixes (default: by kind of run)")
	seconds := flags.Float64("seconds", 0, "length of the timed workloads (default 2; 1 with -delay); with -programs, the pause before a repeat (default 1.2)")
	scale := flags.Int("scale", 0, "size of the other workloads, in `percent` of a 1 GiB file (default 20; 2 with -delay; 40 with -rate; 25 with -programs, and 6 with its -delay; 10 with -headline)")
	flags.StringVar(&o.out, "out", "", "`file` for the raw results (default bin/bench-peers-KIND-TIME.json)")
	flags.BoolVar(&o.render, "render", false, "do not measure; print the tables of the given result files, or without any rewrite the manual from docs/bench")
	flags.BoolVar(&o.publish, "publish", false, "copy the results to docs/bench and rewrite the manual (default: true for a run with the default systems, workloads and sizes)")
	flags.Func("scripts", "no longer has an effect", func(string) error {
		fmt.Fprintln(output, "bench-peers: -scripts has no effect: the program starts the systems itself")
		return nil
	})
	var external []*system
	flags.Func("dir", "`NAME=DIR[,SECOND]`: also measure this mounted directory; may be repeated", func(value string) error {
		s, err := externalSystem(value)
		external = append(external, s)
		return err
	})
	if err := flags.Parse(args); err != nil {
		return nil, err
	}
	if o.files = flags.Args(); o.render {
		return o, nil
	}
	given := map[string]bool{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = true })
	full := !slices.ContainsFunc([]string{"systems", "only", "rounds", "seconds", "scale", "dir", "bin", "baseline", "mount-options"}, func(name string) bool { return given[name] })
	if !given["publish"] {
		o.publish = full
	}

	o.programs = o.programs || o.headline
	var err error
	if o.kind, err = o.kindOfRun(); err != nil {
		return nil, err
	}
	preset := presets[o.kind]
	if !given["systems"] {
		*names = preset.systems
		if o.baseline != "" {
			*names = reference
		}
	}
	if !given["only"] {
		*only = preset.only
	}
	if !given["seconds"] {
		*seconds = preset.seconds
	}
	if !given["scale"] {
		*scale = preset.scale
	}
	switch {
	case len(o.files) > 0:
		return nil, fmt.Errorf("unexpected argument %q", o.files[0])
	case o.rounds < 1 || *scale < 1 || !(*seconds > 0):
		return nil, errors.New("-rounds, -scale and -seconds must be positive")
	case o.delay < 0 || o.delay%time.Millisecond != 0:
		return nil, errors.New("-delay must be a whole number of milliseconds")
	case o.rate < 0:
		return nil, errors.New("-rate must be positive")
	case o.rate > 0 && (o.delay > 0 || len(external) > 0 || o.programs):
		return nil, errors.New("-rate cannot be combined with -delay, -dir or -programs")
	case o.mountOptions != "" && o.publish:
		return nil, errors.New("-mount-options cannot be combined with -publish")
	case o.baseline != "" && (o.publish || len(external) > 0):
		return nil, errors.New("-baseline cannot be combined with -publish or -dir")
	case o.baseline != "" && !exists(filepath.Join(o.baseline, "distrifs-master")):
		return nil, fmt.Errorf("-baseline: %s has no distrifs-master", o.baseline)
	}
	o.config = workload.Config{Duration: time.Duration(*seconds * float64(time.Second)), Size: int64(*scale) * 1024 / 100 << 20}
	list := workload.All
	if o.programs {
		list = programWorkloads
	}
	if o.workloads, err = workload.Select(list(o.config), *only); err != nil {
		return nil, fmt.Errorf("-only: %w", err)
	}
	if o.out == "" {
		o.out = fmt.Sprintf("bin/bench-peers-%s-%s.json", o.kind, time.Now().Format("20060102-150405"))
	}
	if o.systems, err = selectSystems(*names, o.store, external); err != nil {
		return nil, err
	}
	if o.programs && *names == "" {
		o.systems = append(o.systems, localDirectory(o.store))
	}
	if o.baseline != "" {
		if i := slices.IndexFunc(o.systems, func(s *system) bool { return !s.ours }); i >= 0 {
			return nil, fmt.Errorf("-baseline cannot be combined with the peer %s", o.systems[i].name)
		}
		o.systems = append(o.systems, baseline(o.baseline))
	}
	if o.kind == kindMemory && full {
		o.next, err = parseOptions([]string{"-store", o.store, fmt.Sprint("-rate=", defaultRate), fmt.Sprint("-publish=", o.publish)}, output)
	}
	return o, err
}

func (o *options) kindOfRun() (string, error) {
	inMemory, err := isTmpfs(o.store)
	switch {
	case err != nil:
		return "", fmt.Errorf("-store %s: %w", o.store, err)
	case o.rate > 0:
		return kindLink, nil
	case o.headline && o.delay > 0:
		return kindHeadlineDelay, nil
	case o.headline:
		return kindHeadline, nil
	case o.programs && o.delay > 0:
		return kindProgramsDelay, nil
	case o.programs:
		return kindPrograms, nil
	case o.delay > 0:
		return kindDelay, nil
	case inMemory:
		return kindMemory, nil
	}
	return kindDisk, nil
}

func isTmpfs(dir string) (bool, error) {
	var fs unix.Statfs_t
	err := unix.Statfs(dir, &fs)
	return fs.Type == unix.TMPFS_MAGIC, err
}

// paths returns the files and directories that a run must be able to reach.
func (o *options) paths() []string {
	paths := []string{".", o.store, o.bin, o.baseline, o.out}
	for _, s := range o.systems {
		paths = append(paths, s.external...)
	}
	return paths
}

func externalSystem(value string) (*system, error) {
	name, dirs, _ := strings.Cut(value, "=")
	if name == "" || dirs == "" {
		return nil, errors.New("expected NAME=DIR")
	}
	return &system{name: name, external: strings.Split(dirs, ",")}, nil
}
