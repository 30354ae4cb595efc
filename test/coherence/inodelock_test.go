package coherence

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// Where no notification takes a file's inode lock, the mount relies on its helper to wait for that.
func TestHelperWaitsForTheInodeLock(t *testing.T) {
	cluster.NeedsRoot(t, "to open a file handle")
	t.Parallel()
	c := cluster.Start(t, oneReplica)
	m := c.Mount("-o", "write-limit=1KiB/s")
	awaitCall := func(pid, number int) {
		t.Helper()
		cluster.Until(t, cluster.JobLimit, fmt.Sprintf("process %d sleeps in the system call %d", pid, number), func() error {
			if call, err := os.ReadFile(fmt.Sprintf("/proc/%d/syscall", pid)); !bytes.HasPrefix(call, fmt.Appendf(nil, "%d ", number)) {
				return fmt.Errorf("%q: %v", call, err)
			}
			return nil
		})
	}
	path := m.Path + "/file"
	expect.NoError(t, os.WriteFile(path, nil, 0o644))
	var st unix.Stat_t
	expect.NoError(t, unix.Stat(path, &st))
	handle, _, err := unix.NameToHandleAt(unix.AT_FDCWD, path, 0)
	expect.NoError(t, err)
	var id struct{ High, Low, Generation uint32 }
	_, err = binary.Decode(handle.Bytes(), binary.NativeEndian, &id)
	expect.NoError(t, err)

	writer := c.Command("/", "dd", "if=/dev/zero", "of="+path, "bs=1M", "count=1000")
	awaitCall(writer.Pid(), unix.SYS_WRITE)
	var answer strings.Builder
	job := fmt.Sprintf("lock %d:%d 0 %d %d\n", unix.Major(st.Dev), unix.Minor(st.Dev), id.Generation, uint64(id.High)<<32|uint64(id.Low))
	helper := &exec.Cmd{Path: cluster.Binary(t, "distrifs-mount"), Args: []string{"distrifs-sync"}, Stdin: strings.NewReader(job), Stdout: &answer}
	expect.NoError(t, helper.Start())
	awaitCall(helper.Process.Pid, unix.SYS_SETXATTR)
	writer.Kill()
	if err := helper.Wait(); err != nil || answer.String() != "0\n" {
		t.Errorf("the helper answers %q (%v)", answer.String(), err)
	}
}
