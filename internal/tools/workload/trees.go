package workload

import (
	"context"
	"os"
	"path/filepath"
)

// syncMount makes a filesystem finish the work that it has put off. Most FUSE filesystems ignore
// syncfs, so it syncs the mount's root.
const syncMount = `sync "$(stat -c %m .)"`

// TreeFiles is the number of files in each tree.
func (c Config) TreeFiles() int { return c.scaled(3000) }

// TreeWorkloads returns single-threaded tools that write, read and remove trees of small files.
func TreeWorkloads(c Config) []*Workload {
	files := c.TreeFiles()
	size := int64(files) * meanSourceFile
	write := func(name, program, setup, script string) *Workload {
		return input{name, program, 2 * size, leaveEmpty}.workloadIn(Trees, 1, func(ctx context.Context, dir string) (Result, error) {
			return timeBesideSource(ctx, dir, files, setup, script+"; "+syncMount)
		})
	}
	unpacked := input{"tree", "diff", size, func(ctx context.Context, dir string) error {
		if err := unpackSources(ctx, dir, files); err != nil {
			return err
		}
		return shell(ctx, dir, syncMount, nil)
	}}
	onOtherMount := func(name, script string) *Workload {
		w := unpacked.workloadIn(Trees, 2, func(ctx context.Context, dir string) (Result, error) {
			return timeBesideSource(ctx, dir, files, "", script)
		})
		w.Name = name
		return w
	}
	return []*Workload{
		write("tree_untar", "tar", "tar -cf tree.tar tree", `tar -xf "$SOURCE.tar"`),
		onOtherMount("tree_compare", `diff -r "$SOURCE" tree`),
		onOtherMount("tree_remove", "rm -r tree"),
		write("tree_copy", "cp", "", `cp -a "$SOURCE" .`),
		write("tree_rsync", "rsync", "", `rsync -a "$SOURCE" .`),
		write("tree_git_clone", "git", "cd tree; git init -q; git add -A; git commit -q -m import; git repack -q",
			`command git clone -q --no-local "$SOURCE" tree`),
	}
}

func unpackSources(ctx context.Context, dir string, files int) error {
	archive, err := sourceArchive(files)
	if err != nil {
		return err
	}
	return shell(ctx, dir, "mkdir tree; tar -xf - --no-same-owner -C tree", archive)
}

// timeBesideSource times a script in dir, with a temporary local tree as $SOURCE. The script setup
// first runs in that tree's parent.
func timeBesideSource(ctx context.Context, dir string, files int, setup, script string) (Result, error) {
	local, err := os.MkdirTemp("", "workload-")
	if err != nil {
		return Result{}, err
	}
	defer os.RemoveAll(local)
	if err := unpackSources(ctx, local, files); err != nil {
		return Result{}, err
	}
	if err := shell(ctx, local, setup, nil); err != nil {
		return Result{}, err
	}
	if err := shell(ctx, dir, syncMount, nil); err != nil { // earlier work must not count
		return Result{}, err
	}
	return elapsed(func() error {
		_, err := execute(ctx, dir, []string{"SOURCE=" + filepath.Join(local, "tree")}, nil, "sh", "-ec", scriptPrelude+script)
		return err
	})
}
