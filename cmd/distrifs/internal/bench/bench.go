package bench

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/tools/workload"
)

// benchRow is the outcome of one workload. It has a result or an error.
type benchRow struct {
	Workload string `json:"workload"`
	Unit     string `json:"unit"`
	*workload.Result
	Error string `json:"error,omitempty"`
}

type benchReport struct {
	Seconds float64    `json:"seconds"`
	Size    int64      `json:"size"`
	Notes   []string   `json:"notes"`
	Results []benchRow `json:"results"`
}

// Command returns 'distrifs bench'.
func Command() *cobra.Command {
	c := &cobra.Command{
		Use:   "bench MOUNT [SECOND-MOUNT]",
		Short: "Measure the speed of a mounted filesystem",
		Args:  cli.Args(1, 2),
		Long: `Run the workloads of the published benchmark on any mounted filesystem. A second mount of the
same directory adds the workloads in which two clients share files; these verify what they read.

The workloads run in a new subdirectory of MOUNT, which is removed at the end. They load the
cluster fully. Before each cold workload, their files are dropped from the kernel's page cache.
The group 'data' needs fio, and 'programs' needs tar, git and sqlite3.`,
		Example: `distrifs bench /mnt/distrifs
distrifs bench --only seq,rand_read --size 4GiB --seconds 30 /mnt/distrifs
distrifs bench --only shared --json /mnt/a /mnt/b`,
	}
	only := c.Flags().String("only", "", "run only this comma-separated `list` of name prefixes and groups: data, metadata, programs, shared, direct-write")
	seconds := c.Flags().Float64("seconds", 5, "`seconds` that each timed workload runs")
	size := cli.SizeFlag(c.Flags(), "size", 256<<20, "size of the largest file; the numbers of small files are proportional")
	asJSON := output.JSONFlag(c)
	c.RunE = func(c *cobra.Command, mounts []string) error {
		if !(*seconds >= 0.001 && *seconds <= 86400) {
			return cli.Usagef("--seconds must be between 0.001 and 86400")
		}
		if *size < workload.MinSize || *size > 1<<40 {
			return cli.Usagef("--size must be between %v and 1TiB", cli.Size(workload.MinSize))
		}
		config := workload.Config{Duration: time.Duration(*seconds * float64(time.Second)), Size: int64(*size)}
		list, skipped, err := selectWorkloads(config, *only, len(mounts))
		if err != nil {
			return err
		}
		report := benchReport{Seconds: *seconds, Size: config.Size, Notes: benchNotes(list)}
		if skipped > 0 && *only != "" {
			report.Notes = append(report.Notes, fmt.Sprintf("Skipped %s for lack of mounts.", output.Counted(skipped, "workload")))
		}
		if oneMount(mounts) {
			report.Notes = append(report.Notes, "Both paths are the same mount, so the shared workloads measure one client.")
		}
		out, table := c.OutOrStdout(), c.OutOrStdout()
		if *asJSON {
			table = io.Discard
		}
		err = withBenchDirs(c.Context(), mounts, workload.Space(list), func(ctx context.Context, dirs []string) error {
			return report.measure(ctx, list, dirs, table)
		})
		if *asJSON && len(report.Results) > 0 {
			err = errors.Join(err, output.WriteJSON(out, report))
		}
		return err
	}
	return c
}

func selectWorkloads(config workload.Config, only string, mounts int) (list []*workload.Workload, skipped uint64, err error) {
	if list, err = workload.Select(workload.All(config), only); err != nil {
		return nil, 0, cli.Usagef("--only: %v", err)
	}
	first, selected := list[0], len(list)
	list = slices.DeleteFunc(list, func(w *workload.Workload) bool { return w.Mounts > mounts })
	if len(list) == 0 {
		return nil, 0, cli.Usagef("%s needs %d mounts", first.Name, first.Mounts)
	}
	if err := workload.CheckPrograms(list); err != nil {
		return nil, 0, fmt.Errorf("%w; install it, or select other workloads with --only", err)
	}
	return list, uint64(selected - len(list)), nil
}

// benchNotes says where a figure measures a cache and not the cluster.
func benchNotes(list []*workload.Workload) []string {
	notes := []string{}
	if slices.ContainsFunc(list, func(w *workload.Workload) bool { return w.Cold }) {
		notes = append(notes, "Cold workloads start without their files in the page cache, but names and attributes stay cached, and the mount keeps its own caches.")
	}
	return notes
}

// measure runs the workloads, and prints each row as soon as it is known.
func (r *benchReport) measure(ctx context.Context, list []*workload.Workload, dirs []string, table io.Writer) error {
	heading := ""
	for _, note := range r.Notes {
		heading += note + "\n"
	}
	heading += fmt.Sprintf("%-26s %10s %-9s %10s %10s", "WORKLOAD", "RESULT", "UNIT", "P50 (us)", "P99 (us)")
	if _, err := fmt.Fprintln(table, heading); err != nil {
		return err
	}
	var failed uint64
	for _, w := range list {
		result, err := w.Measure(ctx, dirs, func() error {
			if w.Cold {
				return dropCaches(ctx, dirs[0])
			}
			return nil
		})
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		row := benchRow{Workload: w.Name, Unit: w.Unit, Result: &result}
		if err != nil {
			row.Result, row.Error = nil, cli.OneLine(err.Error())
			failed++
		}
		r.Results = append(r.Results, row)
		if _, err := fmt.Fprintln(table, row); err != nil {
			return err
		}
	}
	if failed > 0 {
		return fmt.Errorf("%s failed", output.Counted(failed, "workload"))
	}
	return nil
}

func (r benchRow) String() string {
	format := workload.FormatValue
	switch {
	case r.Result == nil:
		return fmt.Sprintf("%-26s %10s %s", r.Workload, "failed", output.Printable(r.Error))
	case r.P99 == 0:
		return fmt.Sprintf("%-26s %10s %s", r.Workload, format(r.Value), r.Unit)
	}
	return fmt.Sprintf("%-26s %10s %-9s %10s %10s", r.Workload, format(r.Value), r.Unit, format(r.P50), format(r.P99))
}
