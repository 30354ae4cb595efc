package workload

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
)

// ManyMounts is the number of mounts that the Scaling workloads compare with two.
const ManyMounts = 8

// WithManyMounts returns the name that a Scaling workload has with ManyMounts mounts.
func WithManyMounts(name string) string { return fmt.Sprintf("%s_%dm", name, ManyMounts) }

func sharedWorkloads(c Config) []*Workload {
	var two, many []*Workload
	for _, s := range []struct {
		name   string
		run    func(context.Context, []string) (Result, error)
		scales bool
	}{
		{"create_one_dir", c.createOneDir, true},
		{"handoff", c.handoff, false},
		{"handoff_new_dir", c.handoffNewDir, false},
		{"create_while_listed", c.createWhileListed, false},
		{"log_while_tailed", c.logWhileTailed, false},
		{"append_both", c.appendAll, true},
		{"write_one_file", c.writeOneFile, true},
		{"read_while_open_for_write", c.readWhileAppended, false},
		{"locked_counter", c.lockedCounter, false},
		{"read_others_tree", c.readOthersTree, false},
		{"remove_others_tree", c.removeOthersTree, false},
		{"interleaved_write", c.interleavedWrite, false},
		{"maildir", c.maildir, false},
		{"mkdir_lock", c.mkdirLock, false},
	} {
		// What the others write depends on the speed, so their size is a guess.
		bytes := c.Size / 8
		if s.name == "write_one_file" || s.name == "interleaved_write" {
			bytes = c.Size
		}
		w := sharedWorkload(s.name, 2, bytes, s.run, Shared)
		if s.scales {
			w.Groups = append(w.Groups, Scaling)
			many = append(many, sharedWorkload(WithManyMounts(s.name), ManyMounts, bytes, s.run, Scaling))
		}
		two = append(two, w)
	}
	return append(two, many...)
}

// sharedWorkload runs in a new directory, so that no mount starts with leases or cached entries.
func sharedWorkload(name string, mounts int, bytes int64, run func(context.Context, []string) (Result, error), group string) *Workload {
	return &Workload{
		Name: name, Unit: "ops/s", Groups: []string{group}, Mounts: mounts, Bytes: bytes,
		prepare: func(_ context.Context, dir string) error { return os.Mkdir(filepath.Join(dir, name), 0o755) },
		run: func(ctx context.Context, roots []string) (Result, error) {
			var dirs []string
			for _, root := range roots {
				dirs = append(dirs, filepath.Join(root, name))
			}
			return run(ctx, dirs)
		},
	}
}

// other returns the directory through which the writes of a mount are verified.
func other(dirs []string, mount int) string { return dirs[(mount+1)%len(dirs)] }
