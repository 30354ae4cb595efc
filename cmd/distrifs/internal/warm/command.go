package warm

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// report is the JSON of the command.
type report struct {
	Files     uint64 `json:"files"`
	Bytes     uint64 `json:"bytes"`
	Cached    uint64 `json:"cached_bytes"`
	Fetched   uint64 `json:"fetched_bytes"`
	CacheSize uint64 `json:"cache_size"`
	Failed    uint64 `json:"failed"`

	cacheErr error
}

// Command returns 'distrifs warmup'.
func Command() *cobra.Command {
	c := &cobra.Command{
		Use:   "warmup PATH...",
		Short: "Load files into the disk cache of a mount",
		Args:  cli.Args(1, -1),
		Long: `Load files and trees into the disk cache of their mount. All paths must be in one mount, which
needs the option cache-dir. Data that is cached already is verified, not fetched. Inside a tree,
symbolic links to files of the mount are followed; other links and other filesystems are skipped.
A progress bar is shown on a terminal.

The command fails unless all the data is in the cache at the end. If the cache is too small, it
loads as much as fits.`,
		Example: `distrifs warmup /mnt/distrifs/datasets/images
distrifs warmup --json /mnt/distrifs/models/*.safetensors`,
	}
	asJSON := output.JSONFlag(c)
	c.RunE = func(c *cobra.Command, paths []string) error {
		r, err := run(c.Context(), paths)
		switch {
		case err != nil:
			return err
		case *asJSON:
			err = output.WriteJSON(c.OutOrStdout(), r)
		default:
			_, err = fmt.Fprintf(c.OutOrStdout(), "cached %s of %s in %s; fetched %s\n",
				humanize.IBytes(r.Cached), humanize.IBytes(r.Bytes), output.Counted(r.Files, "file"), humanize.IBytes(r.Fetched))
		}
		return cmp.Or(err, r.verdict())
	}
	return c
}

func (r *report) verdict() error {
	switch {
	case r.cacheErr != nil:
		return r.cacheErr
	case r.Failed > 0:
		return fmt.Errorf("%s could not be loaded", output.Counted(r.Failed, "path"))
	case r.Cached >= r.Bytes:
		return nil
	case r.Bytes >= r.CacheSize:
		return fmt.Errorf("the data does not fit: the mount's cache-size is %s", humanize.IBytes(r.CacheSize))
	}
	return fmt.Errorf("the data does not fit into the cache of %s: small files take more space than their size, the disk is nearly full, or other reads have displaced some",
		humanize.IBytes(r.CacheSize))
}

// run does not wait for load after a signal. A limit or an outage can block the calls of other
// threads for long, and only the exit of the process interrupts those.
func run(ctx context.Context, paths []string) (report, error) {
	counting, bar := output.NewProgress(true), output.NewBar(os.Stderr, "loading", true)
	defer counting.End()
	defer bar.Finish()
	var r report
	done := make(chan error, 1)
	go func() {
		defer cli.DivertSignals()()
		var err error
		r, err = load(ctx, paths, counting, bar)
		done <- err
	}()
	select {
	case err := <-done:
		return r, err
	case <-ctx.Done():
		return report{}, context.Cause(ctx)
	}
}

func load(ctx context.Context, paths []string, counting *output.Progress, bar *output.Bar) (r report, err error) {
	t, before, err := newTrees(paths)
	if err != nil {
		return r, err
	}
	if bar.Shown() {
		counted, err := t.pass(ctx, pass{found: counting.Counting("counted")})
		if counting.End(); err != nil {
			return r, err
		}
		bar.Expect(int64(max(min(counted.bytes, before.Size), 1)))
	}
	loaded, err := t.pass(ctx, pass{ask: true, load: true, limit: before.Size, bar: bar})
	if err != nil {
		return r, err
	}
	r = report{loaded.files, loaded.bytes, loaded.cached, loaded.fetched, before.Size, t.skipped + loaded.failed, loaded.cacheErr}
	if loaded.evicted > before.Evicted { // perhaps some of this data
		left, err := t.pass(ctx, pass{ask: true, limit: before.Size})
		if err != nil {
			return r, err
		}
		r.Cached, r.cacheErr = min(r.Cached, left.cached), cmp.Or(r.cacheErr, left.cacheErr)
	}
	return r, nil
}

var errNoMount = errors.New("not in a DistriFS mount")
