package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
)

// sandboxVariable passes the directory for the stores to the inner process.
const sandboxVariable = "BENCH_PEERS_SANDBOX"

func inSandbox() bool { return os.Getpid() == 1 && os.Getenv(sandboxVariable) != "" }

// runInSandbox runs this program again in new PID and mount namespaces, and removes its stores.
func runInSandbox(ctx context.Context, store string, env ...string) (err error) {
	if os.Geteuid() != 0 {
		return errors.New("network namespaces need root")
	}
	if store, err = resolve(store); err != nil {
		return err
	}
	dir, err := os.MkdirTemp(store, "peers-")
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, "/proc/self/exe", os.Args[1:]...)
	cmd.Env = append(append(os.Environ(), env...), sandboxVariable+"="+dir)
	cmd.Stdout, cmd.Stderr = os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Cloneflags: syscall.CLONE_NEWPID, Unshareflags: syscall.CLONE_NEWNS, Pdeathsig: syscall.SIGKILL}
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = 30 * time.Second
	runtime.LockOSThread() // Pdeathsig fires when the thread ends
	defer runtime.UnlockOSThread()
	err = cmd.Run()
	if removal := os.RemoveAll(dir); removal != nil {
		return errors.Join(err, removal)
	}
	return err
}

// scratchDirs are where the programs write whatever their settings say. The sandbox hides them.
var scratchDirs = []string{"/run/netns", "/run/gluster", "/var/log/glusterfs"}

// enterSandbox prepares the inner process's mounts, and returns the directory for the stores.
func enterSandbox(needed []string) (string, error) {
	if err := unix.Mount("proc", "/proc", "proc", 0, ""); err != nil {
		return "", fmt.Errorf("mount /proc: %w", err)
	}
	if err := releaseForeignMounts(needed); err != nil {
		return "", err
	}
	for _, dir := range scratchDirs {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return "", err
		}
		if err := unix.Mount("tmpfs", dir, "tmpfs", 0, ""); err != nil {
			return "", fmt.Errorf("mount %s: %w", dir, err)
		}
	}
	return os.Getenv(sandboxVariable), nil
}

// releaseForeignMounts drops this namespace's private copies of other programs' FUSE mounts. A copy
// would keep such a filesystem alive after its owner has unmounted it.
func releaseForeignMounts(needed []string) error {
	table, err := mounts.Read()
	if err != nil {
		return err
	}
	var resolved []string
	for _, path := range needed {
		path, _ = resolve(path)
		resolved = append(resolved, path+"/")
	}
	for _, m := range table {
		inUse := slices.ContainsFunc(resolved, func(path string) bool { return strings.HasPrefix(path, m.Path+"/") })
		if strings.HasPrefix(m.Type, "fuse.") && !inUse {
			_ = unix.Unmount(m.Path, unix.MNT_DETACH) // it may have gone with its parent
		}
	}
	return nil
}

// resolve makes a path absolute, and follows its symlinks if it exists.
func resolve(path string) (string, error) {
	if target, err := filepath.EvalSymlinks(path); err == nil {
		path = target
	}
	return filepath.Abs(path)
}
