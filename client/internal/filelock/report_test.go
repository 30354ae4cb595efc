package filelock

import (
	"errors"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/internal/printable"
)

func TestReportNamesOnlyTheProcessThatTookTheLock(t *testing.T) {
	table, l := NewTable(), fstypes.Lock{Owner: 1, Mode: fstypes.LockExclusive, End: 9, Process: uint32(os.Getpid())}
	if done, err := table.Decide(7, l, false); !done || err != nil {
		t.Fatal(done, err)
	}
	if e := table.Report().Entries; len(e) != 1 || e[0].ProcessName == "" || e[0].ProcessExited || e[0].Lock.End != 9 {
		t.Errorf("of this process: %v", e)
	}
	table.files[7].owners[OwnerOf(l)].since = time.Now().Add(-1000 * time.Hour)
	if e := table.Report().Entries[0]; e.ProcessName != "" || !e.ProcessExited {
		t.Errorf("of a lock that is older than this process: %v", e)
	}
}

func TestAProcessMayHaveAnyName(t *testing.T) {
	program := filepath.Join(t.TempDir(), "a) b (\xff")
	if err := os.Symlink("/bin/sh", program); err != nil {
		t.Fatal(err)
	}
	began, cmd := time.Now(), exec.Command(program, "-c", ":")
	out, err := cmd.StdoutPipe()
	if err = errors.Join(err, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadAll(out); err != nil { // it has run, so it has its name
		t.Fatal(err)
	}
	if p := inspect(uint32(cmd.Process.Pid)); printable.Raw(p.name) != "a) b (\xff" || p.age < 0 || p.age > time.Since(began)+time.Second {
		t.Errorf("%+v", p)
	}
	if err := cmd.Wait(); err != nil {
		t.Error(err)
	}
}
