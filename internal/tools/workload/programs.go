package workload

import (
	"context"
	"path/filepath"
	"strings"
	"sync"
	"time"
)

// scriptPrelude keeps the user's git settings out, and git away from any other repository.
const scriptPrelude = `
export LC_ALL=C GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_SYSTEM=/dev/null
git() { command git -c user.name=bench -c user.email=bench@localhost -c gc.auto=0 --git-dir=.git "$@"; }
`

func shell(ctx context.Context, dir, script string, input []byte) error {
	_, err := execute(ctx, dir, nil, input, "sh", "-ec", scriptPrelude+script)
	return err
}

// A step is a shell script. It leaves a file, by which later steps see that it has run.
type step struct {
	script string
	leaves string
	after  *step
}

func programWorkloads(c Config) []*Workload {
	files := c.scaled(2500)
	archive := sync.OnceValues(func() ([]byte, error) { return sourceArchive(files) })
	untar := &step{"mkdir tree; tar -xf - --no-same-owner -C tree", "tree", nil}
	copyTree := &step{"cp -r tree copy", "copy", untar}
	commit := &step{"cd tree; git init -q; git add -A; git commit -q -m import", "tree/.git", untar}

	run := func(ctx context.Context, dir string, s *step) error {
		var input []byte
		if s == untar {
			input, _ = archive() // ensure has returned its error
		}
		return shell(ctx, dir, s.script, input)
	}
	var ensure func(ctx context.Context, dir string, s *step) error
	ensure = func(ctx context.Context, dir string, s *step) error {
		if s == nil {
			_, err := archive()
			return err
		}
		if err := ensure(ctx, dir, s.after); err != nil || exists(filepath.Join(dir, s.leaves)) {
			return err
		}
		return run(ctx, dir, s)
	}

	const cold, warm = true, false
	timed := func(name, program string, cold bool, s *step) *Workload {
		return &Workload{
			Name: name, Unit: "s", Groups: []string{Programs}, Mounts: 1, Cold: cold,
			Bytes: 3 * int64(files) * meanSourceFile, files: "tree", program: program,
			prepare: func(ctx context.Context, dir string) error { return ensure(ctx, dir, s.after) },
			run: func(ctx context.Context, dirs []string) (Result, error) {
				// Dropping the caches has also evicted the program, whose loading must not count.
				if err := shell(ctx, "/", "command "+program+" --version || true", nil); err != nil {
					return Result{}, err
				}
				start := time.Now()
				err := run(ctx, dirs[0], s)
				return Result{Value: time.Since(start).Seconds()}, err
			},
		}
	}
	return []*Workload{
		timed("untar", "tar", warm, untar),
		timed("cp_r", "cp", warm, copyTree),
		timed("grep_r_cold", "grep", cold, &step{script: "grep -rF absent tree || test $? = 1", after: untar}),
		timed("find_cold", "find", cold, &step{script: "find tree -type f -size +100k", after: untar}),
		timed("git_commit", "git", warm, commit),
		timed("git_status_cold", "git", cold, &step{script: "cd tree; git status", after: commit}),
		timed("rm_rf", "rm", warm, &step{script: "rm -rf copy", after: copyTree}),
		sqliteWorkload(c.scaled(500)),
	}
}

func sqliteWorkload(transactions int) *Workload {
	sqlite := func(ctx context.Context, dir, statements string) error {
		_, err := execute(ctx, dir, nil, []byte(statements), "sqlite3", "-bail", "-init", "/dev/null", "data.db")
		return err
	}
	return &Workload{
		Name: "sqlite_insert_tx", Unit: "tx/s", Groups: []string{Programs}, Mounts: 1,
		Bytes: 1 << 20, program: "sqlite3",
		prepare: func(ctx context.Context, dir string) error { return sqlite(ctx, dir, "create table t(a, b);") },
		run: func(ctx context.Context, dirs []string) (Result, error) {
			return rate(ctx, func(ctx context.Context) (int, error) {
				return transactions, sqlite(ctx, dirs[0], strings.Repeat("insert into t values(1, 2);\n", transactions))
			})
		},
	}
}
