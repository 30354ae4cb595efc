package main

import (
	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

const (
	defaultPort   = 9420
	defaultMaster = "127.0.0.1:9420"
)

const fileGroup = "File Commands:"

func main() { cli.Main(rootCommand()) }

func rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use: "distrifs",
		Long: `DistriFS is a distributed POSIX filesystem. 'distrifs up' runs a complete cluster on this
machine. The administration and file commands work with any cluster and need no mount.

A remote path is HOST:PORT:/path, where HOST:PORT is the master, or :/path for the master
given by --master or DISTRIFS_MASTER. For a group of masters, use a comma-separated list:
A:9420,B:9420:/path.`,
		Example: `distrifs up --detach --mount /mnt/distrifs
distrifs cp -r ./documents :/
distrifs ls -l localhost:9420:/documents
distrifs status
distrifs down`,
	}
	master := root.PersistentFlags().String("master", defaultMasters(), "`address` (host[:port]) of the default master, or a comma-separated list")
	credentials := root.PersistentFlags().String("credentials", "", cli.CredentialsUsage)
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title})
		for _, c := range commands {
			c.GroupID = title
			if title == fileGroup || c.Name() == "df" {
				addLogin(c, credentials, fileRoles)
			} else {
				addLogin(c, credentials, adminRoles)
			}
			root.AddCommand(c)
		}
	}
	group("Local Cluster Commands:", upCommand(), downCommand())
	group("Monitoring Commands:", healthCommand(master), topCommand(master), eventsCommand(master), doctorCommand(master), webCommand(master),
		benchCommand())
	group("Administration Commands:", statusCommand(master), mastersCommand(master), dfCommand(master), fsckCommand(master), policyCommand(master),
		decommissionCommand(master), maintenanceCommand(master), rebalanceCommand(master), featureLevelCommand(master),
		sessionsCommand(master))
	group("Security Commands:", initCommand(master), tokenCommand(master), joinCommand(master), identitiesCommand(master),
		caCommand(master), secureCommand(master))
	group("Backup Commands:", backupCommand(master), restoreCommand(), writeOffCommand(master), quarantineCommand(master))
	group(fileGroup, copyCommand(master), listCommand(master), catCommand(master),
		removeCommand(master), mkdirCommand(master), moveCommand(master), statCommand(master), duCommand(master))
	return root
}
