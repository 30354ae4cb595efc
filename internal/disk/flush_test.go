//go:build linux

package disk

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
)

// mountImage mounts a new filesystem at dir. shell runs a script beside "mnt" and "image", with the
// loop device in $device.
func mountImage(t *testing.T, kind, options string) (dir string, shell func(script string) string) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	for _, program := range []string{"mkfs." + kind, "xfs_io"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skip("needs " + program)
		}
	}
	work, device := t.TempDir(), ""
	shell = func(script string) string {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Dir, cmd.Env = work, append(os.Environ(), "device="+device)
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%s: %v\n%s", script, err, out)
		}
		return strings.TrimSpace(string(out))
	}
	shell("mkdir mnt; truncate -s 320M image; mkfs." + kind + " -q image; mount -o loop," + options + " image mnt")
	t.Cleanup(func() { shell("umount mnt") })
	device = shell("findmnt -no SOURCE mnt")
	return filepath.Join(work, "mnt"), shell
}

// The check for an aborted journal must not give the sync of a directory something to commit.
func TestNewFileCostsOneCommitOnExt4(t *testing.T) {
	testsize.Long(t)
	dir, shell := mountImage(t, "ext4", "noinit_itable")
	const files = 20
	for i := range files {
		f, err := OS.OpenFile(filepath.Join(dir, strconv.Itoa(i)), os.O_RDWR|os.O_CREATE|os.O_EXCL, PrivateFile)
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.WriteAt([]byte("data"), 0)
		if err = errors.Join(err, f.Sync(), OS.SyncDir(dir), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	commits, err := strconv.Atoi(shell(`read n rest <"/proc/fs/jbd2/${device##*/}-8/info"; echo $n`))
	if err != nil || commits > files*3/2 {
		t.Errorf("%d commits for %d files: %v", commits, files, err)
	}
}

// Once a real filesystem has given up, no kind of sync may succeed. The file has no dirty pages, so
// there is no write-back error to report, but its size has not been committed.
func TestNoSyncSucceedsOnAFailedFilesystem(t *testing.T) {
	testsize.Long(t)
	const (
		reportError = `echo test >"/sys/fs/ext4/${device##*/}/trigger_fs_error"`
		shutDown    = `xfs_io -x -c shutdown mnt`
		loseDevice  = `resize() { truncate -s $1 image; losetup -c "$device"; }; resize 0; sync -f mnt || true; resize 320M`
	)
	for name, c := range map[string]struct{ kind, options, fault string }{
		"ext4 after an error":          {"ext4", "errors=remount-ro", reportError},
		"ext4 with an aborted journal": {"ext4", "errors=continue", loseDevice},
		"ext4 shut down":               {"ext4", "rw", shutDown},
		"XFS shut down":                {"xfs", "rw", shutDown},
		"XFS without its device":       {"xfs", "rw", loseDevice},
		"btrfs without its device":     {"btrfs", "rw", loseDevice},
	} {
		t.Run(name, func(t *testing.T) {
			dir, shell := mountImage(t, c.kind, c.options)
			raw, err := os.Create(filepath.Join(dir, "file"))
			if err != nil {
				t.Fatal(err)
			}
			defer raw.Close()
			_, err = raw.WriteString("data")
			if err = errors.Join(err, unix.SyncFileRange(int(raw.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT)); err != nil {
				t.Fatal(err)
			}
			shell(c.fault)

			f := Opened(raw)
			for round := range 2 { // the kernel reports some errors only once
				for call, err := range map[string]error{
					"Sync": f.Sync(), "SyncAll": f.SyncAll(), "Flush": Flush(f), "SyncDir": OS.SyncDir(dir),
					"WriteSynced": f.WriteSynced([]byte("more"), 0),
				} {
					if err == nil {
						t.Errorf("round %d: %s succeeded", round, call)
					}
				}
			}
		})
	}
}
