//go:build linux

package disk

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
)

// Once a real filesystem has given up, no kind of sync may succeed. The file has no dirty pages, so
// there is no write-back error to report, but its size has not been committed.
func TestNoSyncSucceedsOnAFailedFilesystem(t *testing.T) {
	testsize.Long(t)
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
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
			for _, program := range []string{"mkfs." + c.kind, "xfs_io"} {
				if _, err := exec.LookPath(program); err != nil {
					t.Skip("needs " + program)
				}
			}
			work := t.TempDir()
			dir, device := filepath.Join(work, "mnt"), ""
			shell := func(script string) string {
				t.Helper()
				cmd := exec.Command("sh", "-ec", script)
				cmd.Dir, cmd.Env = work, append(os.Environ(), "device="+device)
				out, err := cmd.CombinedOutput()
				if err != nil {
					t.Fatalf("%s: %v\n%s", script, err, out)
				}
				return strings.TrimSpace(string(out))
			}
			shell("mkdir mnt; truncate -s 320M image; mkfs." + c.kind + " -q image; mount -o loop," + c.options + " image mnt")
			defer shell("umount mnt")
			device = shell("findmnt -no SOURCE mnt")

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
