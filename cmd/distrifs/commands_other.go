//go:build !linux

package main

import (
	"fmt"
	"runtime"

	"github.com/spf13/cobra"
)

func upCommand() *cobra.Command   { return linuxOnly("up", "Start a cluster on this machine") }
func downCommand() *cobra.Command { return linuxOnly("down", "Stop a cluster on this machine") }

func setupCommand() *cobra.Command {
	return linuxOnly("setup", "Make this host a server or a client of a cluster")
}

func initCommand(*string) *cobra.Command {
	return linuxOnly("init", "Create a secure cluster for several machines")
}

func backupCommand(*string) *cobra.Command { return linuxOnly("backup", "Save a copy of the metadata") }
func restoreCommand() *cobra.Command {
	return linuxOnly("restore", "Create a master directory from a backup")
}

// linuxOnly returns a command that accepts any arguments and explains why it cannot run.
func linuxOnly(name, summary string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Short:              summary + " (Linux only)",
		Args:               cobra.ArbitraryArgs,
		FParseErrWhitelist: cobra.FParseErrWhitelist{UnknownFlags: true},
		RunE: func(*cobra.Command, []string) error {
			return fmt.Errorf("%s needs Linux: the servers do not run on %s; use --master to reach a cluster on another machine", name, runtime.GOOS)
		},
	}
}
