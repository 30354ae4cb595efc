package expect

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

// NoError ends the test if any of the errors is not nil.
func NoError(t testing.TB, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// Contains fails the test, but does not end it, for each phrase that the output of a command lacks.
func Contains(t testing.TB, command, output string, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if !strings.Contains(output, phrase) {
			t.Errorf("%s: want %q in:\n%s", command, phrase, output)
		}
	}
}

// Exit waits until the job of a command exits with the status, and returns its output.
func Exit(t testing.TB, command string, job *cluster.Job, limit time.Duration, status int) string {
	t.Helper()
	out, err := job.Wait(limit)
	exit, exited := errors.AsType[*exec.ExitError](err)
	if !(err == nil && status == 0 || exited && exit.ExitCode() == status) {
		t.Fatalf("%s: %v, want exit status %d\n%s", command, err, status, out)
	}
	return out
}

// While is cluster.Until for a condition that a job brings about. The job must keep running.
func While(t testing.TB, job *cluster.Job, limit time.Duration, what string, probe func() error) {
	t.Helper()
	cluster.Until(t, limit, what, func() error {
		if job.Done() {
			t.Fatalf("waiting until %s: the job has ended: %s", what, job.Output())
		}
		return probe()
	})
}

// Printed waits until a job has printed the text.
func Printed(t testing.TB, job *cluster.Job, limit time.Duration, text string) {
	t.Helper()
	if PrintedOrEnded(t, job, limit, text); !strings.Contains(job.Output(), text) {
		t.Fatalf("the job ended without printing %q: %s", text, job.Output())
	}
}

// PrintedOrEnded waits until a job has printed the text or ended, and reports whether it still runs.
func PrintedOrEnded(t testing.TB, job *cluster.Job, limit time.Duration, text string) bool {
	t.Helper()
	cluster.Until(t, limit, fmt.Sprintf("the job prints %q", text), func() error {
		if job.Done() || strings.Contains(job.Output(), text) {
			return nil
		}
		return fmt.Errorf("it printed %q", job.Output())
	})
	return !job.Done()
}

// Logged waits until the log of a server or mount has the text.
func Logged(t testing.TB, p *cluster.Process, limit time.Duration, text string) {
	t.Helper()
	cluster.Until(t, limit, fmt.Sprintf("%s logs %q", p.Name, text), func() error {
		if !strings.Contains(p.Output(), text) {
			return errors.New("it has not")
		}
		return nil
	})
}
