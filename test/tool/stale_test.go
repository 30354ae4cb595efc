package tool

import (
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
)

func TestUpWithStaleMasterDirectory(t *testing.T) {
	t.Setenv("DISTRIFS_LEASE_TIME", "1s") // a master that accepts a copy waits for old leases
	l := newLocal(t)
	up := []string{"up", "--detach", "--dir", l.dir, "--port", strconv.Itoa(l.port), "--chunkservers", "1"}
	master, backup := filepath.Join(l.dir, "master"), filepath.Join(l.Dir, "backup")
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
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
	advice := regexp.MustCompile(`^distrifs: the master refuses to serve: .*(--accept-stale-dir) (\d+)`).FindStringSubmatch(out)
	if err == nil || advice == nil {
		t.Fatalf("%v: %s", err, out)
	}
	l.must(append(up, advice[1:]...)...)
	if out := l.must("ls"); !strings.Contains(out, "early") || strings.Contains(out, "late") {
		t.Errorf("the accepted copy holds %q", out)
	}
}
