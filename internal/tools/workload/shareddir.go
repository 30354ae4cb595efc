package workload

import (
	"context"
	"fmt"
	"os"
	"strconv"
)

// createOneDir has every mount write 4 KiB files into one directory.
func (c Config) createOneDir(ctx context.Context, dirs []string) (Result, error) {
	result, counts, err := contend(ctx, dirs, func(ctx context.Context, k int) (int, error) {
		return c.createFiles(ctx, dirs[k], k)
	})
	if err != nil {
		return result, err
	}
	return result, verifyCreated(ctx, dirs, counts)
}

// createWhileListed writes files while the second mount lists their directory.
func (c Config) createWhileListed(ctx context.Context, dirs []string) (Result, error) {
	var created int
	list := func(int) error {
		_, err := os.ReadDir(dirs[1])
		return err
	}
	result, err := rateBeside(ctx, pollInterval, list, func(ctx context.Context) (_ int, err error) {
		created, err = c.createFiles(ctx, dirs[0], 0)
		return created, err
	})
	if err != nil {
		return result, err
	}
	return result, verifyCreated(ctx, dirs, []int{created})
}

func createdFile(dir string, mount, i int) (path string, content []byte) {
	return numbered(dir, strconv.Itoa(mount)+"-", i), block(i*ManyMounts + mount)
}

func (c Config) createFiles(ctx context.Context, dir string, mount int) (int, error) {
	return repeat(ctx, c.Duration, func(i int) error { return create(createdFile(dir, mount, i)) })
}

// verifyCreated counts the files of createFiles through another mount, and reads a sample of them.
// Reading all would take as long as the workload.
func verifyCreated(ctx context.Context, dirs []string, counts []int) error {
	const sample = 16
	return verifyEventually(ctx, func() error {
		for k, n := range counts {
			if err := verifyEntries(other(dirs, k), sum(counts)); err != nil {
				return err
			}
			for i := n - 1; i >= 0; i -= n/sample + 1 {
				if err := verifyFile(createdFile(other(dirs, k), k, i)); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

func verifyEntries(dir string, want int) error {
	entries, err := os.ReadDir(dir)
	if err == nil && len(entries) != want {
		return fmt.Errorf("%w: %s has %d entries instead of %d", ErrStale, dir, len(entries), want)
	}
	return err
}

// inOrder runs steps until one fails.
func inOrder(steps ...func() error) error {
	for _, step := range steps {
		if err := step(); err != nil {
			return err
		}
	}
	return nil
}

// repeatedRate returns the rate of a step that is repeated for the configured time.
func (c Config) repeatedRate(ctx context.Context, step func(i int) error) (Result, error) {
	return rate(ctx, func(ctx context.Context) (int, error) { return repeat(ctx, c.Duration, step) })
}

// handoff writes a file and renames it into place. The second mount reads and removes it.
func (c Config) handoff(ctx context.Context, dirs []string) (Result, error) {
	return c.repeatedRate(ctx, func(i int) error {
		temporary, received := numbered(dirs[0], "t", i), numbered(dirs[1], "f", i)
		return inOrder(
			func() error { return create(temporary, block(i)) },
			func() error { return rename(temporary, numbered(dirs[0], "f", i)) },
			func() error { return verifyFile(received, block(i)) },
			func() error { return os.Remove(received) })
	})
}

// handoffNewDir makes a directory with an input. The second mount reads that and adds an output,
// which the first reads.
func (c Config) handoffNewDir(ctx context.Context, dirs []string) (Result, error) {
	return c.repeatedRate(ctx, func(i int) error {
		a, b := numbered(dirs[0], "job", i), numbered(dirs[1], "job", i)
		input, output := block(2*i), block(2*i+1)
		return inOrder(
			func() error { return os.Mkdir(a, 0o755) },
			func() error { return create(a+"/in", input) },
			func() error { return verifyFile(b+"/in", input) },
			func() error { return create(b+"/out", output) },
			func() error { return verifyFile(a+"/out", output) })
	})
}

const filesPerDir = 10

func treeFile(root string, i int) string { return numbered(numbered(root, "d", i/filesPerDir), "f", i) }

// onOthersTree writes a tree of small files, and times op on each through the second mount.
func (c Config) onOthersTree(ctx context.Context, dirs []string, op func(path string, i int) error) (Result, error) {
	files := c.treeDirs() * filesPerDir
	_, err := times(ctx, c.treeDirs(), func(i int) error { return os.Mkdir(numbered(dirs[0], "d", i), 0o755) })
	if err == nil {
		_, err = times(ctx, files, func(i int) error { return create(treeFile(dirs[0], i), block(i)) })
	}
	if err != nil {
		return Result{}, err
	}
	return rate(ctx, func(ctx context.Context) (int, error) {
		return times(ctx, files, func(i int) error { return op(treeFile(dirs[1], i), i) })
	})
}

func (c Config) treeDirs() int { return c.scaled(200) }

func (c Config) readOthersTree(ctx context.Context, dirs []string) (Result, error) {
	return c.onOthersTree(ctx, dirs, func(path string, i int) error { return verifyFile(path, block(i)) })
}

func (c Config) removeOthersTree(ctx context.Context, dirs []string) (Result, error) {
	result, err := c.onOthersTree(ctx, dirs, func(path string, _ int) error { return os.Remove(path) })
	if err != nil {
		return result, err
	}
	return result, verifyEventually(ctx, func() error {
		_, err := times(ctx, c.treeDirs(), func(i int) error { return verifyEntries(numbered(dirs[0], "d", i), 0) })
		return err
	})
}
