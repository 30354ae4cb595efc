package security

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// terminal types command lines in a directory, with the programs under test on its PATH.
type terminal struct {
	t    *testing.T
	c    *cluster.Cluster
	env  []string
	user *syscall.Credential // nil: the test's
}

// newTerminal has the cluster's administrator's default location, and $M for its masters.
func newTerminal(t *testing.T, c *cluster.Cluster) terminal {
	path := filepath.Dir(cluster.Binary(t, "distrifs")) + ":" + os.Getenv("PATH")
	return terminal{t: t, c: c, env: []string{"PATH=" + path, "GORACE=atexit_sleep_ms=0", auth.SearchVariable + "=" + c.AdminDir()}}.
		at(c.MasterList())
}

func (u terminal) with(env ...string) terminal {
	u.env = append(u.env[:len(u.env):len(u.env)], env...)
	return u
}

func (u terminal) at(masters string) terminal {
	return u.with("M="+masters, "DISTRIFS_MASTER="+masters)
}

// on is a terminal whose default location is a directory of its own, as on another machine.
func (u terminal) on(host string) terminal { return u.with(auth.SearchVariable + "=" + u.path(host)) }

func (u terminal) path(name string) string { return filepath.Join(u.c.Dir, name) }

// nobody is a terminal of that user, who gets a copy of distrifs and no credentials. Needs root.
func (u terminal) nobody() terminal {
	u.ok(`chmod o+rx . ..; mkdir -p public; cp "$(command -v distrifs)" public/`)
	u.user = &syscall.Credential{Uid: 65534, Gid: 65534}
	return u.with("PATH="+u.path("public")+":/usr/bin:/bin", "XDG_CONFIG_HOME="+u.path("public"))
}

func (u terminal) try(line string) (stdout, stderr string, code int) {
	u.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), cluster.StartLimit+cluster.StopLimit)
	defer cancel()
	var out, errs bytes.Buffer
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", line)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr, cmd.WaitDelay = u.c.Dir, u.env, &out, &errs, time.Second
	cmd.SysProcAttr = &syscall.SysProcAttr{Credential: u.user}
	defer func(began time.Time) {
		if took := time.Since(began); took > 2*time.Second {
			u.t.Logf("%.1f s: %s", took.Seconds(), line)
		}
	}(time.Now())
	if err := cmd.Run(); cmd.ProcessState == nil || ctx.Err() != nil {
		u.t.Fatalf("%s: %v\n%s%s", line, err, &out, &errs)
	}
	return out.String(), errs.String(), cmd.ProcessState.ExitCode()
}

// ok runs a line that must succeed and print all the words.
func (u terminal) ok(line string, words ...string) string {
	u.t.Helper()
	out, errs, code := u.try(line)
	if code != 0 {
		u.t.Fatalf("%s: exit status %d\n%s%s", line, code, out, errs)
	}
	expect.Contains(u.t, line, out, words...)
	return out
}

// refused runs a line that must fail with one line of error that has all the words.
func (u terminal) refused(line string, words ...string) (stdout string) {
	u.t.Helper()
	out, errs, code := u.try(line)
	if code != 1 || strings.Count(errs, "\n") != 1 || strings.Contains(errs, auth.TokenPrefix+"client") {
		u.t.Fatalf("%s: exit status %d, want 1 and one line without a token\n%s%s", line, code, out, errs)
	}
	expect.Contains(u.t, line, errs, words...)
	return out
}

// eventually repeats a line until it succeeds.
func (u terminal) eventually(line string) {
	u.t.Helper()
	cluster.Until(u.t, cluster.StartLimit, line, func() error {
		if out, errs, code := u.try(line); code != 0 {
			time.Sleep(100 * time.Millisecond)
			return fmt.Errorf("exit status %d: %s%s", code, out, errs)
		}
		return nil
	})
}

// background runs a line until the test ends.
func (u terminal) background(line string) *cluster.Job {
	u.t.Helper()
	return u.c.Command(u.c.Dir, "env", append(append([]string{"-i"}, u.env...), "bash", "-euo", "pipefail", "-c", line)...)
}

// private checks the modes of the credentials below a directory, and that there are that many.
func (u terminal) private(dir string, want int) {
	u.t.Helper()
	found := 0
	err := filepath.WalkDir(u.path(dir), func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) != ".pem" {
			return nil // chunks come and go
		}
		found++
		for name, mode := range map[string]fs.FileMode{path: 0o600, filepath.Dir(path): 0o700} {
			if info, err := os.Stat(name); err != nil {
				return err
			} else if info.Mode().Perm() != mode {
				return fmt.Errorf("%s has mode %v", name, info.Mode())
			}
		}
		return err
	})
	if err != nil || found != want {
		u.t.Errorf("%d credentials below %s, want %d: %v", found, dir, want, err)
	}
}

// localTerminal is for `distrifs up`. $UP starts the cluster in ./cluster with a mount on ./mnt. The
// default locations are searched as usual, but the user's are in the test's directory.
func localTerminal(t *testing.T) terminal {
	u, port := newTerminal(t, cluster.Bare(t)), cluster.FreePorts(t, 8)
	u = u.at(fmt.Sprint("127.0.0.1:", port)).with(auth.SearchVariable+"=", "XDG_CONFIG_HOME="+u.path("config"),
		fmt.Sprintf("UP=distrifs up --detach --dir cluster --mount mnt --port %d", port))
	u.ok("mkdir mnt")
	t.Cleanup(func() {
		if t.Failed() {
			out, _, _ := u.try("tail -n 25 cluster/log/*.log | cut -c 1-300")
			t.Log(out)
		}
		u.ok("test ! -e cluster/cluster.json || distrifs down --dir cluster --purge")
	})
	return u
}
