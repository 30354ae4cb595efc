//go:build linux

package main

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// supervisorGrace is how long a supervisor may take to end all its children.
const supervisorGrace = 3*(stopGrace+killGrace) + 10*time.Second

func downCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "down",
		Short: "Stop a cluster on this machine",
		Long: `Unmount and stop the cluster that 'distrifs up' started in --dir. Its data is kept for the
next 'distrifs up'. --purge deletes the data; unrelated files in the directory are kept.`,
		Example: `distrifs down
distrifs down --dir /srv/two --purge`,
	}
	dir := c.Flags().String("dir", defaultDir, "`directory` that was given to 'distrifs up'")
	purge := c.Flags().Bool("purge", false, "also delete the cluster's data permanently")
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error { return down(*dir, *purge) })
	return c
}

func down(dir string, purge bool) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	file, err := readClusterFile(dir)
	if err != nil {
		return noCluster(dir, err)
	}
	wasUp := len(file.Processes) > 0
	if err := stopSupervisor(file); err != nil {
		return err
	}
	lock, err := lockDir(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := stopLeftovers(dir); err != nil {
		return err
	}
	switch {
	case purge:
		file.recoverMasters(dir)
		if err := purgeFolder(dir, file); err != nil {
			return err
		}
		fmt.Printf("%s: cluster stopped and its data deleted\n", dir)
	case wasUp:
		fmt.Printf("%s: cluster stopped; its data is kept for the next 'distrifs up'\n", dir)
	default:
		fmt.Printf("%s: cluster is already stopped\n", dir)
	}
	return nil
}

// stopSupervisor has the supervisor take everything down. One that does not
// manage is killed; what it leaves is seen to afterwards.
func stopSupervisor(file *clusterFile) error {
	boot, err := bootID()
	if err != nil {
		return err
	}
	if file.Supervisor == nil || file.Boot != boot {
		return nil
	}
	return file.Supervisor.end(supervisorGrace)
}

// stopLeftovers ends what a killed supervisor left running. The lock is held.
func stopLeftovers(dir string) error {
	file, err := readClusterFile(dir)
	if err != nil {
		return noCluster(dir, err)
	}
	if err := takeDown(file); err != nil {
		return err
	}
	if file.Supervisor != nil { // else it has done so, and the ports may be another cluster's
		localCluster{dir, file}.unregister()
	}
	file.Supervisor, file.Processes = nil, nil
	return file.write(dir)
}
