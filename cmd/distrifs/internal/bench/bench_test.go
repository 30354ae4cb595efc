package bench

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

func runBench(ctx context.Context, args ...string) (string, error) {
	var out bytes.Buffer
	args = append([]string{"bench", "--size", "2MiB", "--seconds", "0.01"}, args...)
	root := &cobra.Command{Use: "distrifs"}
	root.AddCommand(Command())
	err := cli.Execute(ctx, root, args, &out, func(string) (string, bool) { return "", false })
	return out.String(), err
}

// benchMount returns a directory with one file, and checks at the end that it has nothing else.
func benchMount(t *testing.T) string {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "one"), []byte("mine"), 0o644); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		entries, _ := os.ReadDir(dir)
		if content, _ := os.ReadFile(filepath.Join(dir, "one")); len(entries) != 1 || string(content) != "mine" {
			t.Errorf("the directory has %v, and its file %q", entries, content)
		}
	})
	return dir
}

func TestBenchReports(t *testing.T) {
	dir := benchMount(t)
	out, err := runBench(t.Context(), "--only", "mkdir,handoff", dir)
	if err != nil || !strings.Contains(out, "\nmkdir_8p ") || strings.Contains(out, "handoff") || !strings.Contains(out, "Skipped 3 workloads") {
		t.Errorf("one mount: %v\n%s", err, out)
	}
	out, err = runBench(t.Context(), "--only", "mkdir,handoff", "--json", dir, dir)
	var report struct {
		Results []struct {
			Workload, Unit string
			Value          float64
		}
	}
	if err := errors.Join(err, json.Unmarshal([]byte(out), &report)); err != nil || len(report.Results) != 5 {
		t.Fatalf("two mounts: %v\n%s", err, out)
	}
	if !strings.Contains(out, "the same mount") {
		t.Errorf("no note that there is one client:\n%s", out)
	}
	if row := report.Results[2]; row.Workload != "handoff" || row.Unit != "ops/s" || row.Value <= 0 {
		t.Errorf("%+v", row)
	}
}

func TestBenchCleansUpWhenInterrupted(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(cli.ErrInterrupted)
	dir := benchMount(t)
	if _, err := runBench(ctx, "--only", "shared", dir, dir); !errors.Is(err, cli.ErrInterrupted) {
		t.Error(err)
	}
}

func TestBenchRefusals(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	dir := benchMount(t)
	for want, args := range map[string][]string{
		"missing arguments":           {},
		"needs fio":                   {dir},
		"one: not a directory":        {"--only", "mkdir", dir + "/one"},
		"absent: no such file":        {"--only", "mkdir", dir + "/absent"},
		"not the same directory":      {"--only", "mkdir", dir, benchMount(t)},
		`no workload matches "speed"`: {"--only", "speed", dir},
		"needs 2 mounts":              {"--only", "shared", dir},
		"--seconds must be":           {"--seconds", "NaN", dir},
		"--size must be":              {"--size", "1MiB", dir},
	} {
		if out, err := runBench(t.Context(), args...); err == nil || !strings.Contains(err.Error(), want) || out != "" {
			t.Errorf("%q: got %v and %q, want %q", args, err, out, want)
		}
	}
	if err := checkBenchMount(dir, 1<<62); err == nil || !strings.Contains(err.Error(), "not enough space") {
		t.Error(err)
	}
}
