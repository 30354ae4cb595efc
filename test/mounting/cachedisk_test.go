package mounting

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

// mountInBackground mounts on mnt in the cluster's directory, and returns what that has printed.
func (s *scene) mountInBackground(options string) (string, error) {
	path := filepath.Join(s.Dir, "mnt")
	s.must(os.MkdirAll(path, 0o755))
	s.t.Cleanup(func() { _ = unix.Unmount(path, unix.MNT_DETACH) })
	return s.Command(s.Dir, "env", "DISTRIFS_CREDENTIALS_PATH="+s.a.Credentials, cluster.Binary(s.t, "distrifs-mount"),
		"-o", "log-file=mnt.log,"+options, s.Master.Address, path).Wait(cluster.JobLimit)
}

func TestACacheInADistriFSMountIsRefused(t *testing.T) {
	testsize.Timers(t)
	cluster.NeedsLeases(t)
	s := newScene(t)
	s.Shell(s.Dir, "ln -s mnt/scratch own; ln -s "+s.b.Path+" other")
	for dir, want := range map[string]string{
		s.b.Path: "is in the DistriFS mount " + s.b.Path,
		"other":  "is in the DistriFS mount " + s.b.Path,
		"own":    "leads into the mount point",
	} {
		if out, err := s.mountInBackground("cache-dir=" + dir + "/cache"); err == nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v: %s; want %q", dir, err, out, want)
		}
	}
}

func TestMountingWarnsOfAnUnusableCache(t *testing.T) {
	testsize.Timers(t)
	s := newCacheScene(t)
	for dir, want := range map[string]string{
		strings.ReplaceAll(s.dir, ",", `\,`): "another mount is using it",
		"/dev/null":                          "not a directory",
		"caches/$USER":                       "no shell has expanded",
	} {
		out, err := s.mountInBackground("cache-dir=" + dir)
		if err != nil || !strings.Contains(out, "warning: cache-dir") || !strings.Contains(out, want) {
			t.Errorf("%s: %v: %s; want %q", dir, err, out, want)
		}
		s.must(unix.Unmount(filepath.Join(s.Dir, "mnt"), unix.MNT_DETACH))
	}
}

// Every worker gets stuck on the frozen filesystem, where SIGKILL does not end it.
func TestFrozenCacheDiskHoldsUpNoWorker(t *testing.T) {
	cluster.NeedsLeases(t)
	cluster.NeedsProgram(t, "mkfs.ext4")
	s := newScene(t)
	s.Shell(s.b.Path, "echo text >f")
	s.Shell(s.Dir, "mkdir ssd; truncate -s 16M image; mkfs.ext4 -q image; mount -o loop image ssd; fsfreeze -f ssd")
	defer s.Shell(s.Dir, "fsfreeze -u ssd; umount -l ssd")
	path, address := filepath.Join(s.Dir, "mnt"), fmt.Sprint("127.0.0.1:", cluster.FreePort(t))
	out, err := s.mountInBackground("cache-dir=ssd,http=" + address)
	if err != nil || !strings.Contains(out, "does not answer") {
		t.Fatalf("mount: %v: %s", err, out)
	}
	serving := func() int {
		if got := s.Shell(s.Dir, "cat mnt/f"); got != "text\n" {
			t.Fatalf("read %q", got)
		}
		cluster.Until(t, cluster.StartLimit, "the worker has the HTTP port", func() error {
			reply, err := (&http.Client{Timeout: cluster.StartLimit}).Get("http://" + address + "/healthz")
			if err != nil {
				return err
			}
			return reply.Body.Close()
		})
		pid, known := fusefs.ServingPID(path)
		if !known {
			t.Fatal("the mount names no worker")
		}
		return pid
	}
	s.Command("/", cluster.Binary(t, "distrifs-mount"), "--restart", path).Must()
	s.must(unix.Kill(serving(), unix.SIGKILL))
	s.Shell(s.Dir, "until stat -f mnt; do :; done")
	worker := serving()

	// The connection ends only when no process has the FUSE device any more.
	s.Command(s.Dir, "sh", "-c", fmt.Sprintf("cd mnt; kill %d; while stat -f . >/dev/null; do sleep .1; done", worker)).Must()
	if _, err := os.Stat(filepath.Join(path, "f")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("after the unmount: %v", err)
	}
}
