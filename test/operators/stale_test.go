package operators

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestUpWithStaleMasterDirectory(t *testing.T) {
	t.Setenv("DISTRIFS_LEASE_TIME", "1s") // a restored master waits for both
	t.Setenv("DISTRIFS_DEAD_AFTER", "3s")
	l := newLocal(t)
	up := []string{"up", "--detach", "--dir", l.dir, "--port", strconv.Itoa(l.port), "--chunkservers", "1"}
	master, backup := filepath.Join(l.dir, "master"), filepath.Join(l.Dir, "backup")
	check := func(err error) {
		t.Helper()
		expect.NoError(t, err)
	}
	l.must(up...)
	l.must("mkdir", ":/early")
	l.must("down", "--dir", l.dir)
	check(os.CopyFS(backup, os.DirFS(master)))
	l.must(up...)
	l.must("mkdir", ":/late")
	l.must("down", "--dir", l.dir)
	check(os.RemoveAll(master))
	check(os.Rename(backup, master))

	out, err := l.distrifs(up...)
	if err == nil || !regexp.MustCompile(`^distrifs: the master refuses to serve: .*'distrifs restore'`).MatchString(out) {
		t.Fatalf("%v: %s", err, out)
	}
	check(os.Rename(master, backup))
	l.must("restore", backup, "--dir", master)
	check(os.Rename(filepath.Join(backup, "credentials"), filepath.Join(master, "credentials")))
	l.must(up...)
	if out := l.must("ls"); !strings.Contains(out, "early") || strings.Contains(out, "late") {
		t.Errorf("the restored copy holds %q", out)
	}
	l.must("down", "--dir", l.dir, "--purge")
	if left, _ := filepath.Glob(filepath.Join(l.dir, "*", "*")); len(left) > 0 {
		t.Errorf("the purge left %v", left)
	}
}
