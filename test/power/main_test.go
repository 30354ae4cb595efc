package power

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

// isolatedVariable is "yes" in the tests' mount namespace, or else the reason why there is none.
const isolatedVariable = "DISTRIFS_TEST_POWER_ISOLATED"

func init() { cluster.WithoutRaceDetector() }

// TestMain isolates the disks. A mount namespace that another test creates would otherwise copy them,
// and keep a filesystem alive beyond its power cut.
func TestMain(m *testing.M) {
	const fresh = "fresh"
	switch os.Getenv(isolatedVariable) {
	case "":
		runtime.LockOSThread() // for Pdeathsig
		cmd := exec.Command(os.Args[0], os.Args[1:]...)
		cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
		cmd.Env = append(os.Environ(), isolatedVariable+"="+fresh)
		cmd.SysProcAttr = &syscall.SysProcAttr{Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
		err := cmd.Run()
		if err == nil || errors.As(err, new(*exec.ExitError)) {
			os.Exit(cmd.ProcessState.ExitCode())
		}
		os.Setenv(isolatedVariable, fmt.Sprint("needs root, for a mount namespace and loop devices: ", err))
	case fresh:
		_ = cluster.LetGoOfMounts() // fails for a mount that its own test has removed meanwhile
		os.Setenv(isolatedVariable, "yes")
	}
	cluster.Main(m)
}

func needsDisks(t *testing.T) {
	t.Helper()
	if testing.Short() {
		t.Skip("runs real processes")
	}
	if reason := os.Getenv(isolatedVariable); reason != "yes" {
		t.Skip(reason)
	}
	testsize.RequireMount(t)
	for _, kind := range filesystems {
		cluster.NeedsProgram(t, "mkfs."+kind.name)
	}
}
