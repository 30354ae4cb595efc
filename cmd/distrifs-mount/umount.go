package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

// The kernel does not tell a FUSE filesystem of a umount before it is done. So that
// umount(8) returns when all is saved, as on a local filesystem, its helper asks for
// that first. A umount without the helper loses nothing either: the process that serves
// the mount saves what is left, and then ends.

// umountCall is how umount(8) calls.
type umountCall struct {
	force, lazy, readOnly, verbose, noMtab *bool
	namespace, fstype                      *string
}

func newUmountHelper(name string) *cobra.Command {
	cmd := &cobra.Command{
		Use:  name + " MOUNTPOINT",
		Args: cli.Args(1, 1),
		Long: `The umount(8) helper for DistriFS. It flushes all written data to the chunkservers' disks
and then unmounts. If that takes long, it says so; an interrupt leaves the mount in place.
If the servers of a hard mount store nothing for 25 s, it continues as with -l, and fails.
With -l or -f it does not wait: the mount process flushes the remaining data after the last
program has stopped using the mount. Users other than root can unmount their own mounts,
but cannot use -f or -r.`,
		Example: `umount /mnt/distrifs
umount -l /mnt/distrifs`,
	}
	flags := cmd.Flags()
	call := umountCall{
		force:     flags.BoolP("force", "f", false, "abort requests in progress"),
		lazy:      flags.BoolP("lazy", "l", false, "detach now and clean up when the mount is no longer in use"),
		readOnly:  flags.BoolP("read-only", "r", false, "remount read-only if the mount is busy"),
		verbose:   flags.BoolP("verbose", "v", false, "print what was done"),
		noMtab:    flags.BoolP("no-mtab", "n", false, "ignored; accepted for compatibility"),
		namespace: flags.StringP("namespace", "N", "", "unmount in the `namespace` given by a PID or a namespace file"),
		fstype:    flags.StringP("type", "t", "", "ignored; accepted for compatibility"),
	}
	cmd.RunE = cli.Run(call.run)
	return cmd
}

func (u *umountCall) run(ctx context.Context, names []string) error {
	if *u.namespace != "" {
		return inNamespace(*u.namespace, os.Args)
	}
	mountpoint, err := filepath.Abs(names[0])
	if err != nil {
		return err
	}
	if (*u.force || *u.readOnly) && os.Geteuid() != 0 {
		return fmt.Errorf("unmount %s with -f or -r: %w; only root may, but umount -l detaches the mount", mountpoint, unix.EPERM)
	}
	var unsaved error
	awaitExit := func() {}
	if !*u.force && !*u.lazy {
		unsaved = awaitSaved(ctx, mountpoint)
		if ctx.Err() != nil {
			return fmt.Errorf("interrupted; %s is still mounted", mountpoint)
		}
		awaitExit = watchServer(mountpoint)
	}
	err = mounts.Unmount(mountpoint, u.flags())
	if errors.Is(err, unix.EBUSY) && *u.readOnly {
		return makeReadOnly(mountpoint)
	}
	if errors.Is(err, unix.EBUSY) {
		return proto.E(proto.Busy, "unmount", mountpoint, "find the processes using it (fuser -vm "+printable.Word(mountpoint)+") or detach it (umount -l)")
	}
	if err != nil {
		return fmt.Errorf("unmount %s: %w", mountpoint, err)
	}
	if errors.Is(unsaved, unix.EINPROGRESS) {
		return fmt.Errorf("%s was unmounted, but the servers have not stored all changes; its process "+
			"saves them when they answer, so keep this host running", mountpoint)
	}
	awaitExit()
	if unsaved != nil {
		return fmt.Errorf("%s was unmounted, but some written data could not be flushed: %w", mountpoint, unsaved)
	}
	if *u.verbose {
		fmt.Printf("%s unmounted.\n", mountpoint)
	}
	return nil
}

func (u *umountCall) flags() int {
	flags := 0
	if *u.force {
		flags |= unix.MNT_FORCE
	}
	if *u.lazy {
		flags |= unix.MNT_DETACH
	}
	return flags
}

// silentWait is how long umount waits before it says why.
const silentWait = 2 * time.Second

// awaitSaved runs saveAll until ctx ends.
func awaitSaved(ctx context.Context, mountpoint string) error {
	saved := make(chan error, 1)
	go func() {
		defer cli.DivertSignals()()
		saved <- saveAll(mountpoint)
	}()
	for explain := time.After(silentWait); ; {
		select {
		case err := <-saved:
			return err
		case <-ctx.Done():
			return ctx.Err()
		case <-explain:
			fmt.Fprintf(os.Stderr, "%s: waiting until the cluster has stored the changes to %s; "+
				"'distrifs health' shows whether servers are down, and 'umount -l' saves in the background\n",
				filepath.Base(os.Args[0]), cli.OneLine(mountpoint))
		}
	}
}

// saveAll has the mount save what is unwritten in any file. A dead mount has nothing left to save.
func saveAll(mountpoint string) error {
	_, err := unix.Getxattr(mountpoint, mounts.SyncXattr, nil)
	for err == unix.EINTR {
		_, err = unix.Getxattr(mountpoint, mounts.SyncXattr, nil)
	}
	switch err {
	case unix.ENOTCONN:
		return nil
	case unix.ENODATA, unix.EOPNOTSUPP, unix.EACCES: // a mount of an older release, or none of ours
		root, err := os.Open(mountpoint)
		if err != nil {
			return nil
		}
		defer root.Close()
		return root.Sync()
	}
	return err
}

// exitWait is limited, because a copy of the mount in another namespace keeps the process running.
const exitWait = 3 * time.Second

// watchServer returns a function that waits, after the unmount, until the mount's process has ended
// its session and exited. A shutdown could otherwise leave the session for other clients to wait out.
func watchServer(mountpoint string) (awaitExit func()) {
	entry, mounted, _ := mounts.At(mountpoint)
	pid, known := fusefs.ServingPID(mountpoint)
	if !mounted || !known {
		return func() {}
	}
	return watchProcess(pid, entry.Device)
}

// watchProcess returns a function that waits for a process, unless its device is still mounted.
func watchProcess(pid int, device string) (awaitExit func()) {
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err != nil {
		return func() {}
	}
	return func() {
		defer unix.Close(pidfd)
		table, _ := mounts.Read()
		if _, bound := table.Of(device); bound {
			return
		}
		for end := time.Now().Add(exitWait); time.Now().Before(end); {
			if _, err := unix.Poll([]unix.PollFd{{Fd: int32(pidfd), Events: unix.POLLIN}}, int(time.Until(end).Milliseconds())); err != unix.EINTR {
				return
			}
		}
	}
}

func makeReadOnly(mountpoint string) error {
	opts, err := fusefs.Running(mountpoint)
	if err != nil {
		return err
	}
	opts.ReadOnly = true
	return fusefs.Remount(mountpoint, opts)
}
