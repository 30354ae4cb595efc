package workload

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strconv"
)

func metadataWorkloads(c Config) []*Workload {
	return append(namespace{1, c.scaled(2500)}.workloads(), namespace{8, c.scaled(500)}.workloads()...)
}

// namespace is a directory of small files for each worker, as in mdtest.
type namespace struct{ workers, files int }

func (n namespace) dir(root string, worker int) string {
	return filepath.Join(root, fmt.Sprintf("%dp-%d", n.workers, worker))
}

func (n namespace) workloads() []*Workload {
	const cold, warm = true, false
	const written, renamed = "f", "r" // prefixes of the files that later workloads use
	build := func(name, unit string, cold bool, needs string, work func(ctx context.Context, dir string) (int, error)) *Workload {
		return &Workload{
			Name: fmt.Sprintf("%s_%dp", name, n.workers), Unit: unit, Groups: []string{Metadata},
			Mounts: 1, Cold: cold, Bytes: int64(n.workers*n.files) * blockSize,
			prepare: func(ctx context.Context, root string) error { return n.prepare(ctx, root, needs) },
			run: func(ctx context.Context, dirs []string) (Result, error) {
				result, _, err := parallel(ctx, n.workers, func(ctx context.Context, k int) (int, error) {
					return work(ctx, n.dir(dirs[0], k))
				})
				return result, err
			},
		}
	}
	each := func(name string, cold bool, needs string, op func(dir string, i int) error) *Workload {
		return build(name, "ops/s", cold, needs, func(ctx context.Context, dir string) (int, error) {
			return times(ctx, n.files, func(i int) error { return op(dir, i) })
		})
	}
	return []*Workload{
		each("mkdir", warm, "", func(dir string, i int) error { return os.Mkdir(numbered(dir, "d", i), 0o755) }),
		each("create", warm, "", func(dir string, i int) error { return create(numbered(dir, "e", i), nil) }),
		each("small_write_4k", warm, "", func(dir string, i int) error { return create(numbered(dir, written, i), block(i)) }),
		each("stat_cold", cold, written, func(dir string, i int) error {
			_, err := os.Lstat(numbered(dir, written, i))
			return err
		}),
		each("open_read_4k_cold", cold, written, func(dir string, i int) error { return verifyFile(numbered(dir, written, i), block(i)) }),
		build("ls_l_cold", "entries/s", cold, written, listLong),
		each("rename", warm, written, func(dir string, i int) error { return rename(numbered(dir, written, i), numbered(dir, renamed, i)) }),
		each("unlink", warm, renamed, func(dir string, i int) error { return os.Remove(numbered(dir, renamed, i)) }),
	}
}

// prepare makes the directories, and the files with a prefix unless that is empty or they exist.
func (n namespace) prepare(ctx context.Context, root, prefix string) error {
	_, _, err := parallel(ctx, n.workers, func(ctx context.Context, k int) (int, error) {
		dir := n.dir(root, k)
		if err := os.MkdirAll(dir, 0o755); err != nil || prefix == "" || exists(numbered(dir, prefix, 0)) {
			return 0, err
		}
		return times(ctx, n.files, func(i int) error { return create(numbered(dir, prefix, i), block(i)) })
	})
	return err
}

func numbered(dir, prefix string, i int) string { return dir + "/" + prefix + strconv.Itoa(i) }

func listLong(ctx context.Context, dir string) (int, error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0, err
	}
	return times(ctx, len(entries), func(i int) error {
		_, err := entries[i].Info()
		return err
	})
}
