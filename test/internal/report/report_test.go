package main

import (
	"encoding/json"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// events encodes lines of the form ACTION|PACKAGE|TEST|OUTPUT.
func events(lines ...string) string {
	var text strings.Builder
	for _, line := range lines {
		field := append(strings.SplitN(line, "|", 4), "", "")
		e := event{field[0], field[1], field[2], field[3]}
		if e.Output != "" {
			e.Output += "\n"
		}
		json.NewEncoder(&text).Encode(e)
	}
	return text.String()
}

func TestReport(t *testing.T) {
	for _, c := range []struct {
		name, input            string
		out, failures, leftOut string
		incomplete             bool
	}{
		{
			name: "packages appear as they end",
			input: events("start|slow", "start|quick", "output|quick|TestA|noise", "pass|quick|TestA",
				"output|quick||PASS", "output|quick||ok quick", "pass|quick", "output|slow||ok slow", "pass|slow",
				"output|none||? none [no test files]", "skip|none"),
			out: "ok quick\t[step]\nok slow\t[step]\n",
		},
		{
			name: "a failure shows only the failing test",
			input: events("output|p|TestA|noise", "pass|p|TestA", "output|p|TestB|=== RUN TestB", "output|p|TestB|wrong",
				"output|p|TestB|--- FAIL: TestB (1s)", "fail|p|TestB", "output|p||FAIL p", "fail|p"),
			out:      "--- FAIL: TestB (1s)\nwrong\nFAIL p\t[step]\n",
			failures: "--- FAIL: TestB (1s)\nwrong\nFAIL p\t[step]\n",
		},
		{
			name: "a subtest precedes its parent",
			input: events("output|p|TestA/b|--- FAIL: TestA/b (1s)", "fail|p|TestA/b", "output|p|TestA|--- FAIL: TestA (1s)",
				"fail|p|TestA", "output|p||FAIL p", "fail|p"),
			out:      "--- FAIL: TestA/b (1s)\n--- FAIL: TestA (1s)\nFAIL p\t[step]\n",
			failures: "--- FAIL: TestA/b (1s)\n--- FAIL: TestA (1s)\nFAIL p\t[step]\n",
		},
		{
			name:     "a time-out ends no test",
			input:    events("run|p|TestA", "output|p|TestA|panic: test timed out", "output|p||FAIL p", "fail|p"),
			out:      "--- unfinished: TestA\npanic: test timed out\nFAIL p\t[step]\n",
			failures: "--- unfinished: TestA\npanic: test timed out\nFAIL p\t[step]\n",
		},
		{
			name:     "a build fails",
			input:    events("build-output|||a.go:1: syntax error", "build-fail|", "output|p||FAIL p [build failed]", "fail|p"),
			out:      "a.go:1: syntax error\nFAIL p [build failed]\t[step]\n",
			failures: "FAIL p [build failed]\t[step]\n",
		},
		{
			name: "only skips that blame the machine are listed",
			input: events("output|p|TestA|    a_test.go:1: needs root", "output|p|TestA|--- SKIP: TestA", "skip|p|TestA",
				"output|p|TestB|    root_test.go:1: only with -record", "output|p|TestB|--- SKIP: TestB", "skip|p|TestB",
				"output|p||ok p", "pass|p"),
			out:     "ok p\t[step]\n",
			leftOut: "p TestA: needs root\n",
		},
		{name: "go test dies", input: events("start|p"), incomplete: true},
		{name: "go test does not start", input: "no such flag\n", out: "no such flag\n", incomplete: true},
	} {
		t.Run(c.name, func(t *testing.T) {
			var out strings.Builder
			r := newReport("step", &out, io.Discard)
			if err := r.read(strings.NewReader(c.input)); (err != nil) != c.incomplete {
				t.Errorf("error %v, want one: %v", err, c.incomplete)
			}
			got := [...]string{out.String(), r.failures.String(), r.leftOut.String()}
			if want := [...]string{c.out, c.failures, c.leftOut}; got != want {
				t.Errorf("output, failures and left out are\n%q, want\n%q", got, want)
			}
		})
	}
}

func TestSilenceNamesTheRunningTests(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		input, feed := io.Pipe()
		go func() {
			io.WriteString(feed, events("run|p|TestA", "run|p|TestB", "pause|p|TestB"))
			time.Sleep(maxSilence + time.Second)
			io.WriteString(feed, events("output|p||ok p", "pass|p"))
			feed.Close()
		}()
		var out strings.Builder
		if err := newReport("step", &out, io.Discard).read(input); err != nil {
			t.Fatal(err)
		}
		if want := "... \twaiting for TestA\t[step]\nok p\t[step]\n"; out.String() != want {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	})
}
