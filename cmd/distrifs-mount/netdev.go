package main

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/mounts"
)

// recordNetdev gives a new mount the option _netdev, without which systemd would stop the network before
// it unmounts. A line in fstab decides for itself: systemd has ordered its unit already, and a local
// one that came to need the network would be a cycle.
func recordNetdev(mountpoint string) {
	command, _ := callingMount()
	if os.Geteuid() != 0 || len(command.fstab(mountpoint)) > 0 {
		return
	}
	options := "_netdev"
	for option := range strings.SplitSeq(strings.Join(command.options, ","), ",") {
		if strings.HasPrefix(option, "x-") { // mount(8) records nothing for a mount that has an entry
			options += "," + option
		}
	}
	entry, mounted, err := mounts.At(mountpoint)
	if mounted {
		err = mounts.Record(entry, options)
	}
	if err != nil && !errors.Is(err, syscall.EROFS) && !errors.Is(err, os.ErrPermission) { // as in a container
		cli.PrintError(fmt.Errorf("%s is mounted, but a shutdown may stop the network first: record _netdev: %w", mountpoint, err))
	}
}
