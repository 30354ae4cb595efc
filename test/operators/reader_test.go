package operators

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/internal/manual"
)

var (
	question = regexp.MustCompile(`\[y/N\] (\w+)\n`)
	// redrawn matches what a terminal no longer shows: escape sequences and overwritten lines.
	redrawn = regexp.MustCompile(`\x1b\[[0-9;]*[A-Za-z]|.*\r`)
)

// reader types the manual's samples on a cluster. Package manual says how output is compared.
type reader struct {
	*cluster.Cluster
	t     *testing.T
	mount *cluster.Mount
	names []string // pairs of a name in the manual and the same thing in this test
}

func newReader(t *testing.T, o cluster.Options) *reader {
	o.Memory, o.Open, o.Background = true, !o.Secure, -1
	c := cluster.Start(t, o)
	r := &reader{Cluster: c, t: t, mount: c.Mount()}
	r.alias("/mnt/distrifs", r.mount.Path)
	r.alias("cluster at server1:9420", "cluster at "+c.MasterList())
	return r
}

func (r *reader) alias(inManual, here string) { r.names = append(r.names, inManual, here) }

// start runs a script in the mount, with the programs in its PATH.
func (r *reader) start(script string) *cluster.Job {
	return r.Command("/", "env", "TZ=UTC", "SHELL=/bin/bash", "DISTRIFS_MASTER="+r.MasterList(),
		"PATH="+filepath.Dir(cluster.Binary(r.t, "distrifs"))+":"+filepath.Dir(cluster.Binary(r.t, "distrifs-mount"))+":"+os.Getenv("PATH"),
		"bash", "-ec", `cd "$0"; `+script, r.mount.Path)
}

// prepare runs a script that must succeed.
func (r *reader) prepare(script string) string {
	r.t.Helper()
	return r.start(script).Must()
}

// steps returns a sample, in which it replaces each of the pairs of names.
func steps(t *testing.T, sample string, names ...string) []manual.Step {
	t.Helper()
	samples, err := manual.Samples(os.DirFS("../.."))
	expect.NoError(t, err)
	list, replacer := samples[sample], strings.NewReplacer(names...)
	if len(list) == 0 {
		t.Fatalf("the manual has no sample %s", sample)
	}
	for i, s := range list {
		list[i] = manual.Step{Command: replacer.Replace(s.Command), Output: replacer.Replace(s.Output)}
	}
	return list
}

// try runs a step's command, on a terminal if the sample answers a question.
func (r *reader) try(s manual.Step, variable []*regexp.Regexp) error {
	script := s.Command
	if answer := question.FindStringSubmatch(s.Output); answer != nil {
		cluster.NeedsProgram(r.t, "script")
		// The terminal echoes the answer, so it must not come before the question.
		script = fmt.Sprintf(`log=%s/log; until grep -qsE 'y/N|^Script done' $log; do sleep 0.05; done |
			{ cat; echo %s; } | script -qfec '%s' $log`, r.t.TempDir(), answer[1], strings.ReplaceAll(script, "'", `'\''`))
	}
	out, _ := r.start(script).Wait(cluster.JobLimit) // samples show failures too
	return s.Match(redrawn.ReplaceAllString(strings.ReplaceAll(out, "\r\n", "\n"), ""), variable...)
}

// follows runs each command of a sample once.
func (r *reader) follows(sample string, variable ...*regexp.Regexp) {
	r.t.Helper()
	for _, s := range steps(r.t, sample, r.names...) {
		if err := r.try(s, variable); err != nil {
			r.t.Errorf("%s: %v", sample, err)
		}
	}
}

// awaits repeats each command of a sample until it matches, for a state that takes time to arise.
func (r *reader) awaits(sample string, variable ...*regexp.Regexp) {
	r.t.Helper()
	for _, s := range steps(r.t, sample, r.names...) {
		cluster.Until(r.t, time.Minute, sample+" is true", func() error { return r.try(s, variable) })
	}
}
