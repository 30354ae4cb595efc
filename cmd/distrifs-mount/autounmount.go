package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/mounts"
)

// With auto_unmount, a second process waits for the end of a pipe from the mount's process, and then
// removes the mount if it is dead. fusermount3 can do that too, but root does not need it installed.

// unmounterName is the name under which this program is that process.
const unmounterName = "distrifs-auto-unmount"

// startUnmounter starts the process if the options ask for it. Call dismiss on every orderly exit.
func (s *settings) startUnmounter(mountpoint string) (dismiss func(), err error) {
	if !s.autoUnmount {
		return func() {}, nil
	}
	self, err := os.Executable()
	if err != nil {
		return nil, fmt.Errorf("auto_unmount: %w", err)
	}
	cmd := &exec.Cmd{Path: self, Args: []string{unmounterName, mountpoint}, Dir: "/", SysProcAttr: &syscall.SysProcAttr{Setsid: true}}
	if _, err = cmd.StdinPipe(); err == nil { // cmd keeps the pipe open until Wait
		err = cmd.Start()
	}
	if err != nil {
		return nil, fmt.Errorf("auto_unmount: %w", err)
	}
	return func() {
		_ = cmd.Process.Kill()
		_ = cmd.Wait() // reports the signal
	}, nil
}

func newUnmounter() *cobra.Command {
	return &cobra.Command{
		Use:  unmounterName + " MOUNTPOINT",
		Args: cli.Args(1, 1),
		RunE: cli.Run(func(_ context.Context, names []string) error {
			if _, err := io.Copy(io.Discard, os.Stdin); err != nil {
				return err
			}
			return removeIfDead(realPath(names[0]))
		}),
	}
}

// deathWait bounds how long the FUSE connection may outlive the mount's process.
const deathWait = 30 * time.Second

// removeIfDead leaves a mount that answers alone, because it may be a new one in the same place.
func removeIfDead(mountpoint string) error {
	for end := time.Now().Add(deathWait); time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		entry, mounted, err := mounts.At(mountpoint)
		if err != nil || !mounted || !strings.HasPrefix(entry.Type, "fuse.") {
			return err
		}
		if _, err := unix.Getxattr(mountpoint, mounts.DescriptionXattr, nil); errors.Is(err, unix.ENOTCONN) {
			return mounts.Unmount(mountpoint, unix.MNT_DETACH)
		}
	}
	return nil
}

// realPath returns a mount point as the mount table names it, without asking the filesystem there.
func realPath(mountpoint string) string {
	fd, err := unix.Open(mountpoint, unix.O_PATH|unix.O_CLOEXEC, 0)
	if err != nil {
		return mountpoint
	}
	defer unix.Close(fd)
	path, err := os.Readlink(filepath.Join("/proc/self/fd", fmt.Sprint(fd)))
	if err != nil {
		return mountpoint
	}
	return path
}
