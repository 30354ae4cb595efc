package main

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/fusefs"
)

// checkRestart refuses settings, which a restart would not apply.
func checkRestart(cmd *cobra.Command, names []string) error {
	switch {
	case len(names) != 1:
		return cli.Usagef("--restart takes one argument, the mount point")
	case cmd.Flags().NFlag() > 1:
		return cli.Usagef("--restart takes no other flag, and keeps the mount's settings; to change them, unmount and mount again")
	}
	return nil
}

// restartNotice is how long a restart may take without saying so.
const restartNotice = 2 * time.Second

func restart(cmd *cobra.Command, mountpoint string) error {
	name, done := cli.OneLine(mountpoint), make(chan error, 1)
	go func() {
		defer cli.DivertSignals()()
		program, err := fusefs.Restart(mountpoint)
		if err == nil {
			_, err = fmt.Fprintf(cmd.OutOrStdout(), "%s now runs %s\n", name, cli.OneLine(program))
		}
		done <- err
	}()
	for notice := time.After(restartNotice); ; {
		select {
		case err := <-done:
			return err
		case <-notice:
			fmt.Fprintf(cmd.ErrOrStderr(), "%s: waiting for the new program to reach a master, and for the mount to write back; programs are still served\n", name)
		case <-cmd.Context().Done(): // the mount gives up when this process ends
			return fmt.Errorf("restart %s: interrupted; the old program goes on, unless it had just handed over", name)
		}
	}
}
