//go:build linux

package local

import (
	"context"
	"fmt"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/localauth"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/supervisor"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/boottime"
)

// supervisorGrace is how long a supervisor may take to end all its children.
const supervisorGrace = 3*(supervisor.StopGrace+proc.KillGrace) + 10*time.Second

// DownCommand returns 'distrifs down'.
func DownCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "down",
		Short: "Stop a cluster on this machine",
		Long: `Unmount and stop the cluster that 'distrifs up' started in --dir. Its data is kept for the
next 'distrifs up'. --purge deletes the data; unrelated files in the directory are kept.`,
		Example: `distrifs down
distrifs down --dir /srv/two --purge`,
	}
	dir := c.Flags().String("dir", clusterdir.DefaultDir, "`directory` that was given to 'distrifs up'")
	cli.MarkSettings(c.Flags(), "dir")
	purge := c.Flags().Bool("purge", false, "also delete the cluster's data permanently")
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error { return down(*dir, *purge) })
	return c
}

func down(dir string, purge bool) error {
	dir, err := filepath.Abs(dir)
	if err != nil {
		return err
	}
	file, err := clusterdir.Read(dir)
	if err != nil {
		return clusterdir.ExplainMissing(dir, err)
	}
	wasUp := len(file.Processes) > 0
	if err := stopSupervisor(file); err != nil {
		return err
	}
	lock, err := clusterdir.Lock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := stopOrphans(dir); err != nil {
		return err
	}
	switch {
	case purge:
		file.RecoverMasters(dir)
		if err := clusterdir.Purge(dir, file); err != nil {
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

// stopSupervisor makes the supervisor stop the cluster, and kills it after supervisorGrace.
// stopOrphans handles the processes that remain.
func stopSupervisor(file *clusterdir.File) error {
	boot, err := boottime.BootID()
	if err != nil {
		return err
	}
	if file.Supervisor == nil || file.Boot != boot {
		return nil
	}
	return file.Supervisor.Stop(supervisorGrace)
}

// stopOrphans stops what a killed supervisor left running. The caller holds the lock.
func stopOrphans(dir string) error {
	file, err := clusterdir.Read(dir)
	if err != nil {
		return clusterdir.ExplainMissing(dir, err)
	}
	if err := supervisor.StopOrphans(file); err != nil {
		return err
	}
	if file.Supervisor != nil { // after a clean stop, the ports may be another cluster's
		localauth.New(dir, file).Unregister()
	}
	file.Supervisor, file.Processes = nil, nil
	return file.Write(dir)
}
