package main

import (
	"slices"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/admin"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/bench"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/files"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/fsck"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/hosts"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/inquiry"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/inspect"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/mirror"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/policy"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/security"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/snapshot"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/transfer"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/trash"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volume"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/warm"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

const (
	fileGroup   = "File Commands:"
	volumeGroup = "Volume Commands:"
)

// hostCommands act on this host or on a directory, and need no cluster to be chosen.
var hostCommands = []string{"setup", "up", "init", "restore", "bench", "trace"}

// readOnly are the commands that change nothing. Actions say that themselves.
var readOnly = []string{"cat", "df", "doctor", "du", "events", "files", "health", "locks", "ls", "space", "stat", "status", "top", "trace"}

func main() { cli.Main(rootCommand()) }

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use: "distrifs",
		Long: `DistriFS is a distributed POSIX filesystem. 'distrifs up' runs a complete cluster on this
machine. The administration and file commands work with any cluster and need no mount.

A remote path is HOST:PORT:/path, where HOST:PORT is the master, or a comma-separated list of
masters. A local path inside a mount works too, and finds its own cluster. For :/path, and
without a path, every command uses the cluster of --master, or else that of the mount that
holds the working directory, or else this host's.`,
		Example: `distrifs up --detach --mount /mnt/distrifs
distrifs cp -r ./documents :/
distrifs ls -l localhost:9420:/documents
distrifs status
distrifs down`,
	}
	master := root.PersistentFlags().String("master", clusterdir.DefaultMasters(), "`address` (host[:port]) of the default master, or a comma-separated list")
	credentials := root.PersistentFlags().String("credentials", "", cli.CredentialsUsage)
	cli.MarkSettings(root.PersistentFlags(), "master", "credentials")
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title})
		for _, c := range commands {
			c.GroupID = title
			if slices.Contains(readOnly, c.Name()) {
				cli.MarkReadOnly(c)
			}
			needsCluster := !slices.Contains(hostCommands, c.Name())
			roles := login.AdminRoles
			if title == fileGroup || c.Name() == "df" {
				roles = login.FileRoles
			} else if title == volumeGroup {
				roles = login.VolumeRoles
			}
			for _, c := range cli.Tree(c) {
				if cli.IsReadOnly(c) && c.Name() != "trace" { // it takes a mount point
					remote.AcceptPrinted(c)
				}
				if c.Runnable() && needsCluster {
					remote.ChooseCluster(c, master)
				}
				if c.Runnable() {
					login.Attach(c, credentials, roles)
				}
			}
			root.AddCommand(c)
		}
	}
	group("Installation Commands:", setupCommand())
	group("Local Cluster Commands:", upCommand(), downCommand())
	group("Monitoring Commands:",
		inspect.HealthCommand(master), inspect.TopCommand(master), inspect.TraceCommand(), inspect.EventsCommand(master),
		inquiry.LocksCommand(master), inquiry.FilesCommand(master),
		inspect.DoctorCommand(master), inspect.WebCommand(master), bench.Command())
	group("Administration Commands:",
		inspect.StatusCommand(master), hosts.Command(master), admin.MastersCommand(master), files.DfCommand(master),
		fsck.Command(master), policy.Command(master), admin.DecommissionCommand(master),
		admin.MaintenanceCommand(master), admin.RebalanceCommand(master),
		admin.FeatureLevelCommand(master), admin.SessionsCommand(master))
	group(volumeGroup,
		volume.Command(master),
		volume.QuotaCommand(master),
		volume.SpaceCommand(master),
		snapshot.Command(master),
		trash.Command(master),
		mirror.Command(master),
	)
	group("Security Commands:",
		initCommand(master), security.TokenCommand(master), security.JoinCommand(master),
		security.IdentitiesCommand(master), security.CACommand(master), security.SecureCommand(master))
	group("Backup Commands:",
		backupCommand(master), restoreCommand(), admin.WriteOffCommand(master),
		admin.QuarantineCommand(master))
	group(fileGroup,
		transfer.CopyCommand(master), files.ListCommand(master), transfer.CatCommand(master),
		files.RemoveCommand(master), files.MkdirCommand(master), files.MoveCommand(master),
		files.StatCommand(master), files.DuCommand(master))
	warmUp := warm.Command() // it asks the mount, and so needs no credentials
	warmUp.GroupID = fileGroup
	root.AddCommand(warmUp)
	return root
}
