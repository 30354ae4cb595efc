package main

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

const (
	module     = "github.com/distrifs/distrifs/"
	maxSilence = time.Minute

	// The summary shows this much of each failure.
	summaryLines = 40
	summaryWidth = 300
)

var (
	// lacking matches the reasons for a skip that blame the machine.
	lacking = regexp.MustCompile(`\b(root|FUSE|not installed|namespace|iproute2)\b`)

	logPrefix = regexp.MustCompile(`^\s*\S+\.go:\d+: `)

	// serverLog matches the routine lines of servers that log through a test.
	serverLog = regexp.MustCompile(`^\s*time=\S+ level=(DEBUG|INFO|WARN) `)
)

// event is a line of go test -json; see go doc test2json.
type event struct {
	Action, Package, Test, Output string
}

type report struct {
	step     string
	out, log io.Writer

	running  map[string]*testedPackage
	ended    int // packages
	printed  time.Time
	failures bytes.Buffer
	leftOut  bytes.Buffer
}

type testedPackage struct {
	// output holds the lines of tests that run or have failed, and under "" the package's own.
	output map[string][]string
	active map[string]bool // tests that run and are not paused
}

func newReport(step string, out, log io.Writer) *report {
	return &report{step: step, out: out, log: log, running: map[string]*testedPackage{}, printed: time.Now()}
}

// read handles events until the input ends.
func (r *report) read(input io.Reader) error {
	scanner, lines := bufio.NewScanner(input), make(chan string)
	scanner.Buffer(nil, 1<<24)
	go func() {
		defer close(lines)
		for scanner.Scan() {
			lines <- scanner.Text()
		}
	}()
	for {
		select {
		case line, ok := <-lines:
			if !ok {
				return errors.Join(scanner.Err(), r.incomplete())
			}
			var e event
			if json.Unmarshal([]byte(line), &e) != nil {
				e = event{Action: "build-output", Output: line + "\n"}
			}
			r.handle(e)
		case <-time.After(time.Until(r.printed.Add(maxSilence))):
			r.printActive()
		}
	}
}

func (r *report) incomplete() error {
	if len(r.running) > 0 {
		return fmt.Errorf("no result for %v", slices.Sorted(maps.Keys(r.running)))
	} else if r.ended == 0 {
		return errors.New("no package was tested")
	}
	return nil
}

func (r *report) handle(e event) {
	io.WriteString(r.log, e.Output)
	if e.Package == "" { // the compiler's; a build that fails also fails its packages
		r.print(e.Output)
		return
	}
	p := r.running[e.Package]
	if p == nil {
		p = &testedPackage{map[string][]string{}, map[string]bool{}}
		r.running[e.Package] = p
	}
	switch e.Action {
	case "output":
		if !strings.HasPrefix(e.Output, "=== ") {
			p.output[e.Test] = append(p.output[e.Test], e.Output)
		}
	case "run", "cont":
		p.active[e.Test] = true
	case "pause":
		delete(p.active, e.Test)
	case "pass", "skip", "fail":
		if e.Test == "" {
			r.endPackage(e, p)
		} else {
			r.endTest(e, p)
		}
	}
}

func (r *report) endTest(e event, p *testedPackage) {
	// A skipped test's last lines are the reason and "--- SKIP".
	if lines := p.output[e.Test]; e.Action == "skip" && len(lines) >= 2 {
		if reason := logPrefix.ReplaceAllString(lines[len(lines)-2], ""); lacking.MatchString(reason) {
			fmt.Fprintf(&r.leftOut, "%s %s: %s", strings.TrimPrefix(e.Package, module), e.Test, reason)
		}
	}
	delete(p.active, e.Test)
	if e.Action != "fail" {
		delete(p.output, e.Test)
	}
}

func (r *report) endPackage(e event, p *testedPackage) {
	delete(r.running, e.Package)
	r.ended++
	own, result := p.output[""], "FAIL\t"+e.Package
	if last := len(own) - 1; last >= 0 {
		own, result = own[:last], strings.TrimSpace(own[last])
	}
	result = fmt.Sprintf("%s\t[%s]\n", result, r.step)
	switch e.Action {
	case "pass":
		r.print(result)
	case "fail":
		// Tests without a result were cut off by a panic or a time-out, and may hold its trace.
		var text strings.Builder
		add := func(lines []string) {
			shown := 0
			for _, line := range lines {
				text.WriteString(line)
				if shown < summaryLines && !serverLog.MatchString(line) {
					shown++
					fmt.Fprintf(&r.failures, "%.*s\n", summaryWidth, strings.TrimSuffix(line, "\n"))
				}
			}
		}
		for _, test := range slices.SortedFunc(maps.Keys(p.output), subtestsFirst) {
			if test != "" {
				add(verdictFirst(test, p.output[test]))
			}
		}
		add(own)
		add([]string{result})
		r.print(text.String())
	}
}

// subtestsFirst orders names so that the cause of a failure precedes the logs that its parent adds.
func subtestsFirst(a, b string) int { return strings.Compare(a+"/\xff", b+"/\xff") }

// verdictFirst puts a test's "--- FAIL" line before its output, as go test does without -v.
func verdictFirst(test string, lines []string) []string {
	i := slices.IndexFunc(lines, func(line string) bool {
		return strings.HasPrefix(strings.TrimSpace(line), "--- FAIL: "+test+" ")
	})
	if i < 0 {
		return append([]string{"--- unfinished: " + test + "\n"}, lines...)
	}
	return slices.Concat(lines[i:i+1], lines[:i], lines[i+1:])
}

func (r *report) printActive() {
	var names []string
	for _, p := range r.running {
		for test := range p.active {
			if !strings.Contains(test, "/") {
				names = append(names, test)
			}
		}
	}
	if slices.Sort(names); len(names) == 0 {
		names = []string{"the compiler"}
	}
	r.print(fmt.Sprintf("... \twaiting for %.*s\t[%s]\n", summaryWidth, strings.Join(names, ", "), r.step))
}

// print writes text at once, because the reports of several steps share the terminal.
func (r *report) print(text string) {
	io.WriteString(r.out, text)
	r.printed = time.Now()
}
