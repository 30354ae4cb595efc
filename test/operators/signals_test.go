package operators

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// Leases outlast the test, so one that a command kept would block the next for good.
func TestEndedCommandStallsNobody(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true, MasterArgs: []string{"--lease-time=10m", "--session-timeout=30m"}})
	c.Shell(t.TempDir(), withTool(t, c)+`
		head -c 3000000 /dev/urandom >f; $distrifs cp f :/f
		$distrifs cat :/f 2>err | head -c 1 >/dev/null || status=$?
		test $status = 141; test ! -s err
		$distrifs mkdir :/PIPE
		for signal in KILL HUP STOP TERM; do
			mkfifo $signal; env --default-signal $distrifs cat :/f >$signal & exec 3<$signal
			head -c 1 <&3 >/dev/null; kill -$signal $!
			$distrifs mkdir :/$signal; $distrifs cp f :/f
			[ $signal != STOP ] || kill -KILL $!
			if wait $!; then exit 1; fi
		done`)
}

func TestHangupReopensLogs(t *testing.T) {
	t.Parallel()
	l := newLocal(t)
	l.up("--port", fmt.Sprint(l.port), "--chunkservers", "1", "--no-restart")
	logs, err := filepath.Glob(filepath.Join(l.dir, "log", "*.log"))
	if err != nil || len(logs) != 4 {
		t.Fatal(logs, err)
	}
	rotateLogs(t, l.supervisor(), logs...)
	l.Shell(l.mount, "echo text >file; sync file")
}

func TestHangupReopensLogFileOfMount(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	log := filepath.Join(t.TempDir(), "log")
	m := c.Mount("--log-file", log)
	rotateLogs(t, m.Pid(), log)
	c.Shell(m.Path, "echo text >file; sync file")
}

func TestMountStopsDespiteABindMount(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	m, bound := c.Mount(), t.TempDir()
	c.Shell(m.Path, "echo text >file; mount --bind . "+bound)
	defer syscall.Unmount(bound, syscall.MNT_DETACH)
	m.Stop()
	if out := c.Tool("cat", ":/file").Must(); out != "text\n" {
		t.Errorf("the file holds %q", out)
	}
}

// rotateLogs does what logrotate does, and waits until each new log is written to.
func rotateLogs(t *testing.T, pid int, logs ...string) {
	t.Helper()
	for _, log := range logs {
		expect.NoError(t, os.Rename(log, log+".1"))
	}
	expect.NoError(t, syscall.Kill(pid, syscall.SIGHUP))
	for _, log := range logs {
		cluster.Until(t, cluster.StopLimit, log+" is reopened", func() error {
			if text, err := os.ReadFile(log); !strings.Contains(string(text), "SIGHUP") {
				return fmt.Errorf("it holds %q, error %v", text, err)
			}
			return nil
		})
	}
}
