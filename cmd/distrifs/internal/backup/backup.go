//go:build linux

package backup

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/rawjson"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
)

// Command returns 'distrifs backup'.
func Command(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "backup FILE",
		Short: "Save a copy of the metadata",
		Args:  cli.Args(1, 1),
		Long: `Save a consistent copy of the metadata to a local FILE while the master keeps serving. It
holds names, attributes and chunk locations, but no file data.

FILE appears only when it is complete and verified, and is readable only by its owner. An
existing FILE is replaced only if it is a backup of the same cluster. The master also keeps
scheduled backups on the chunkservers, and in its --backup-dir.`,
		Example: `distrifs backup /backups/monday.backup
distrifs backup --json /backups/monday.backup`,
	}
	asJSON := output.JSONFlag(c)
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if args[0] == "" || args[0] == "-" {
			return cli.Usagef("FILE must name a local file")
		}
		return remote.WithClient(ctx, "backup", *master, func(c *client.Client) error {
			info, err := save(ctx, c, args[0])
			if err != nil {
				return err
			}
			if isOnDistriFS(args[0]) {
				fmt.Fprintln(os.Stderr, "warning: the backup is stored on DistriFS, and cannot be read while that cluster is down; copy it elsewhere")
			}
			if *asJSON {
				return rawjson.Write(os.Stdout, map[string]any{
					"file": args[0], "bytes": info.Size, "cluster": info.Cluster.String(),
					"log_index": info.Index, "feature_level": info.Level, "time": info.Taken.Unix(),
				})
			}
			_, err = fmt.Printf("saved %s (%s): %s\n", output.Printable(args[0]), humanize.IBytes(uint64(info.Size)), describeBackup(info))
			return err
		})
	})
	return c
}

// electionWait is how long a backup waits for a leader after it has lost one.
const electionWait = time.Minute

// save starts again if the leader changes, because no other master can continue its stream.
func save(ctx context.Context, c *client.Client, path string) (backup.Info, error) {
	return control.Stream(ctx, electionWait, func() bool { return true }, func() (backup.Info, error) {
		return backup.Save(disk.OS, path, func(w io.Writer) error { return c.Backup(ctx, w) })
	})
}

func isOnDistriFS(path string) bool {
	var stat unix.Stat_t
	if unix.Stat(path, &stat) != nil {
		return false
	}
	table, _ := mounts.Read() // only a warning depends on it
	m, _ := table.Of(fmt.Sprintf("%d:%d", unix.Major(stat.Dev), unix.Minor(stat.Dev)))
	return m.Type == mountpoint.Type
}

func describeBackup(info backup.Info) string {
	text := fmt.Sprintf("cluster %v at log record %s", info.Cluster, output.Count(info.Index))
	if info.Epoch != 0 {
		text += fmt.Sprintf(" of start #%d", info.Epoch.Start())
	}
	if !info.Taken.IsZero() {
		text += ", taken " + info.Taken.Format(time.DateTime)
	}
	return text
}

func describeAge(info backup.Info) string {
	if info.Taken.IsZero() {
		return ""
	}
	age := time.Since(info.Taken).Truncate(time.Second)
	if age < 0 {
		return ", which is dated in the future: check this host's clock"
	}
	return fmt.Sprintf(", which is %v old", age)
}

const secureRestore = `the cluster is secure, and a backup holds no usable keys. Before starting the master, either
  copy the master.pem of any of its masters at the time of the backup into %s, or
  run 'distrifs init --rekey --dir %s', after which every machine must join again
if 'distrifs ca rotate' ran after the backup, use --rekey
join tokens and later identities are lost; the chunkservers tell the master of later revocations
`

// RestoreCommand returns 'distrifs restore'.
func RestoreCommand() *cobra.Command {
	c := &cobra.Command{
		Use:   "restore SOURCE... --dir NEWDIR",
		Short: "Create a master directory from a backup",
		Args:  cli.Args(1, -1),
		Long: `Create a master's directory from SOURCE, which is a backup, a copy of a master's directory,
or a data directory of a chunkserver, which may be running. Of all backups in the sources, the
newest intact one is taken: that with the highest start number, and then the highest log
record. SOURCE is not changed and no server is contacted, so this also tests a backup.

Then stop the old master and all mounts, and start a master on NEWDIR at the same address.
That LOSES all metadata changes made after SOURCE. The master serves once every chunkserver
has reported or is written off; see 'distrifs status'. Afterwards 'distrifs fsck' lists the
files that lost data.

A secure cluster's master also needs credentials in NEWDIR/credentials: the master.pem of
any master at the time of the backup, or new ones from 'distrifs init --rekey'. A backup
from before the last 'distrifs ca rotate' needs new ones.`,
		Example: `distrifs restore /backups/monday.backup --dir /var/lib/distrifs/restored
distrifs restore /mnt/disk1/distrifs /mnt/disk2/distrifs --dir /var/lib/distrifs/restored`,
	}
	dir := c.Flags().String("dir", "", "new master `directory`, which must be absent or empty (required)")
	cluster := c.Flags().String("cluster", "", "refuse a SOURCE that does not belong to the cluster with this `id`")
	cli.MarkSettings(c.Flags(), "dir", "cluster")
	c.RunE = cli.Run(func(_ context.Context, args []string) error {
		if *dir == "" {
			return cli.Usagef("--dir is required")
		}
		id, err := proto.ParseClusterID(*cluster)
		if err != nil {
			return cli.Usagef("invalid --cluster %q: expected a UUID", *cluster)
		}
		choice, err := backup.Restore(backup.RestoreOptions{FS: disk.OS, Source: args[0], Dir: *dir, Cluster: id, Now: time.Now()}, args[1:]...)
		if err != nil {
			return err
		}
		for _, why := range choice.Skipped {
			fmt.Fprintf(os.Stderr, "warning: skipped %s\n", output.Printable(why.Error()))
		}
		info := choice.Info
		_, err = fmt.Printf("restored %s\nfrom %s%s\nstop the old master and all mounts, then start a master with --dir %s\n",
			describeBackup(info), output.Printable(choice.Path), describeAge(info), printable.Word(*dir))
		if err == nil && info.Snapshots > 0 {
			_, err = fmt.Printf("warning: it has snapshots (%d); delete again those that were deleted after the backup, because they may have lost data or show newer bytes\n", info.Snapshots)
		}
		if err == nil && info.Secure {
			_, err = fmt.Printf(secureRestore, output.Printable(login.CredentialsDir(*dir)), printable.Word(*dir))
		}
		return err
	})
	return c
}
