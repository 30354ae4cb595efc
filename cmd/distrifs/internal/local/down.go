//go:build linux

package local

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/confirm"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/localauth"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/supervisor"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/printable"
)

// supervisorGrace is how long a supervisor may take to end all its children.
const supervisorGrace = 3*(supervisor.StopGrace+proc.KillGrace) + 10*time.Second

// DownCommand returns 'distrifs down'.
func DownCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "down",
		Short: "Stop a cluster on this machine",
		Long: `Unmount and stop the cluster that 'distrifs up' started in --dir. Its data is kept for the
next 'distrifs up'. --purge deletes the data; unrelated files in the directory are kept.

If too many servers are down for the mount to save what was written, that is given up after
25 s, and the command fails.`,
		Example: `distrifs down
distrifs down --dir /srv/two --purge`,
	}
	dirFlag := c.Flags().String("dir", "", "`directory` that was given to 'distrifs up'"+defaultDirHelp)
	cli.MarkSettings(c.Flags(), "dir")
	purge := c.Flags().Bool("purge", false, "also delete the cluster's data permanently")
	yes := confirm.Flag(c.Flags())
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		dir, err := resolveDir(*dirFlag)
		if err != nil {
			return err
		}
		file, err := clusterdir.Read(dir)
		if err != nil {
			return clusterdir.ExplainMissing(dir, err)
		}
		file.RecoverMasters(dir)
		if masters := namedMasters(c.Flags()); masters != "" && !isAt(ctx, file, masters) {
			return fmt.Errorf("--master or the working directory means the cluster at %s, which is not the one in %s, so nothing was stopped; name a cluster's directory with --dir alone", masters, dir)
		}
		if *purge {
			warning := fmt.Sprintf("this deletes all data in %s for good", output.Printable(dir))
			if err := confirm.Destruction(ctx, *yes, strings.Join(file.MasterAddresses(), ","), warning); err != nil {
				return err
			}
		}
		return down(dir, file, *purge)
	})
	return c
}

// namedMasters returns the masters by which the user has chosen a cluster, if any. Like a path in
// other commands, a --dir on the command line overrides the settings and the working directory.
func namedMasters(flags *pflag.FlagSet) string {
	master := flags.Lookup("master")
	chosen := master.Changed || master.Value.String() != master.DefValue
	if cli.OnCommandLine(master) || chosen && !cli.OnCommandLine(flags.Lookup("dir")) {
		return master.Value.String()
	}
	return ""
}

// isAt reports whether a list of masters means the cluster of file. While that is stopped, another
// may have its ports.
func isAt(ctx context.Context, file *clusterdir.File, masters string) bool {
	for address := range strings.SplitSeq(strings.ReplaceAll(masters, "localhost:", "127.0.0.1:"), ",") {
		if !slices.Contains(file.MasterAddresses(), address) {
			continue
		}
		if file.IsUp() {
			return true
		}
		conn, err := dial.TCP(ctx, address)
		if err == nil {
			conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	}
	return false
}

func down(dir string, file *clusterdir.File, purge bool) error {
	wasUp := len(file.Processes) > 0
	if err := stopSupervisor(file); err != nil {
		return err
	}
	lock, err := clusterdir.Lock(dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	stopError, err := stopOrphans(dir)
	if err != nil {
		return err
	}
	switch {
	case purge:
		if err := clusterdir.Purge(dir, file); err != nil {
			return err
		}
		fmt.Printf("%s: cluster stopped and its data deleted\n", printable.Name(dir))
	case stopError != "":
		return fmt.Errorf("%s: cluster stopped, but not cleanly: %s", dir, stopError)
	case wasUp:
		fmt.Printf("%s: cluster stopped; its data is kept for the next 'distrifs up'\n", printable.Name(dir))
	default:
		fmt.Printf("%s: cluster is already stopped\n", printable.Name(dir))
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

// stopOrphans stops what a killed supervisor left running, and takes what the last supervisor had to
// report. The caller holds the lock.
func stopOrphans(dir string) (stopError string, err error) {
	file, err := clusterdir.Read(dir)
	if err != nil {
		return "", clusterdir.ExplainMissing(dir, err)
	}
	if err := supervisor.StopOrphans(file); err != nil {
		return "", err
	}
	if file.Supervisor != nil { // after a clean stop, the ports may be another cluster's
		localauth.New(dir, file).Unregister()
	}
	stopError = file.StopError
	file.Supervisor, file.Processes, file.StopError = nil, nil, ""
	return stopError, file.Write(dir)
}
