//go:build linux

package security

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
)

// InitCommand returns 'distrifs init'.
func InitCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "init --dir MASTERDIR",
		Short: "Create a secure cluster for several machines",
		Long: `Prepare the directory of a new cluster's first master, and print the commands that come next.
MASTERDIR/credentials gets the master's and the administrator's credentials. The latter are
also saved in the directory given by --credentials, or else in the default location, unless
that holds credentials of another cluster.

--rekey is for a cluster whose masters' credentials are all lost, as after a restore. It takes
the directory of a stopped, single master. At its next start that master replaces the CA and
forgets ALL identities, so every machine must join again. Files are not affected.`,
		Example: `distrifs init --dir /var/lib/distrifs/master
distrifs init --dir /var/lib/distrifs/restored --rekey`,
	}
	dir := c.Flags().String("dir", "", "`directory` of the first master (required)")
	cli.MarkSettings(c.Flags(), "dir")
	rekey := c.Flags().Bool("rekey", false, "replace the CA and all identities of the existing cluster in --dir")
	c.RunE = cli.Run(func(ctx context.Context, _ []string) error {
		if *dir == "" {
			return cli.Usagef("--dir is required")
		}
		dir, err := filepath.Abs(*dir)
		if err != nil {
			return err
		}
		id, err := bootstrap(dir, *rekey)
		if err != nil {
			return err
		}
		address := "HOST:9420"
		if c.Flags().Changed("master") && !strings.Contains(*master, ",") { // a list does not tell which is this host
			address = *master
		}
		printFirstSteps(id, dir, address, *rekey, shareAdmin(login.From(ctx), dir, id))
		return nil
	})
	return c
}

// bootstrap writes the first credentials of a new cluster, or with rekey of the one in dir.
func bootstrap(dir string, rekey bool) (proto.ClusterID, error) {
	o := auth.FoundOptions{MasterDir: login.CredentialsDir(dir), AdminDir: login.CredentialsDir(dir), Replace: rekey}
	switch used := clusterdir.HasMetadata(dir); {
	case clusterdir.Exists(clusterdir.FilePath(dir)):
		return o.Cluster, fmt.Errorf("%s is a cluster of 'distrifs up'; convert it with 'distrifs secure', or choose another --dir", dir)
	case clusterdir.Exists(dir) && !isDirectory(dir):
		return o.Cluster, fmt.Errorf("%s is not a directory", dir)
	case !used && clusterdir.Exists(filepath.Join(dir, "superblock")):
		return o.Cluster, fmt.Errorf("%s is a chunkserver's directory; give the master a directory of its own", dir)
	case rekey && !used:
		return o.Cluster, fmt.Errorf("--rekey: %s is not the directory of a master that has run or was restored", dir)
	case rekey:
		info, err := backup.Inspect(disk.OS, dir)
		if err != nil {
			return o.Cluster, fmt.Errorf("--rekey needs the directory of a stopped master: %w", err)
		}
		if size, err := backup.GroupSize(disk.OS, dir); err != nil {
			return o.Cluster, err
		} else if size > 1 {
			return o.Cluster, fmt.Errorf("--rekey: %s is one of %d masters; give it new credentials with 'distrifs join', "+
				"or, only if those of all masters are lost, stop them all and rekey a copy made by 'distrifs restore'", dir, size)
		}
		o.Cluster = info.Cluster
	case used:
		return o.Cluster, fmt.Errorf("%s already holds a cluster; choose another --dir, convert an open cluster with 'distrifs secure', or see --rekey", dir)
	case clusterdir.Exists(auth.File(o.MasterDir, auth.RoleMaster)):
		return o.Cluster, fmt.Errorf("%s already has a master's credentials; start 'distrifs-master --dir %s', or choose another --dir", dir, printable.Word(dir))
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return o.Cluster, err
	}
	return auth.Found(o)
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// shareAdmin copies the new administrator's credentials to where this user's commands look. It
// returns the flag that those commands need, if any.
func shareAdmin(own login.Login, masterDir string, id proto.ClusterID) (flag string) {
	from := login.CredentialsDir(masterDir)
	to, err := own.Destination()
	if absolute, _ := filepath.Abs(to); err == nil && absolute != from {
		err = CopyAdmin(from, to, id)
	}
	switch {
	case err != nil:
		if own.Dir != auth.None {
			fmt.Fprintf(os.Stderr, "the administrator's credentials are only in %s: %v\n", from, err)
		}
		return " --credentials " + printable.Word(from)
	case own.Dir != "":
		return " --credentials " + printable.Word(to)
	}
	fmt.Printf("saved the administrator's credentials in %s, this user's default location\n", to)
	return ""
}

// CopyAdmin copies an administrator's credentials, but not into a directory of another cluster. Any
// of the same cluster can only be from before a rekeying, and are worthless.
func CopyAdmin(from, to string, id proto.ClusterID) error {
	for _, role := range auth.Roles {
		if old, err := auth.Load(auth.File(to, role)); !errors.Is(err, fs.ErrNotExist) && (err != nil || old.Peer.Cluster != id) {
			return cmp.Or(err, fmt.Errorf("%s has those of another cluster", to))
		}
	}
	text, err := os.ReadFile(auth.File(from, auth.RoleAdmin))
	if err != nil {
		return err
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(to), 0o755), os.MkdirAll(to, 0o700)); err != nil {
		return err
	}
	return disk.ReplaceFile(disk.OS, auth.File(to, auth.RoleAdmin), text, 0o600)
}

// Where the packages keep a master's directory and settings.
const (
	packagedMasterDir = "/var/lib/distrifs/master"
	packagedSettings  = "/etc/distrifs/master.conf"
)

func printFirstSteps(id proto.ClusterID, dir, address string, rekey bool, quotedFlags string) {
	what, quotedForce := "created the secure", ""
	if rekey {
		what, quotedForce = "rekeyed", " --force"
	}
	if !rekey && dir == packagedMasterDir && clusterdir.Exists(packagedSettings) {
		// Started by hand as root, the master would create files that its service cannot open.
		fmt.Printf(`created the secure cluster %v; its first credentials are in %s

1. Set DISTRIFS_ADVERTISE in %s to this host's name, and start the master:
     systemctl enable --now distrifs-master
2. Here, create a token for each machine. The roles are chunkserver, client, master and admin:
     distrifs token create%s --role chunkserver
3. Join each machine as "Setting up by hand" in /usr/share/doc/distrifs/docs/PACKAGES.md describes.
`, id, login.CredentialsDir(dir), packagedSettings, quotedFlags)
		return
	}
	fmt.Printf(`%[1]s cluster %[2]v; its first credentials are in %[3]s

1. Start the master here, on an address that the other machines reach:
     distrifs-master --dir %[4]s --listen %[5]s
2. Here, create a token for each machine. The roles are chunkserver, client, master and admin:
     distrifs token create --master %[5]s%[6]s --role chunkserver
3. On that machine, join, paste the token when asked, and start its program:
     distrifs join --master %[5]s%[7]s
     distrifs-chunkd --master %[5]s --listen ITS_ADDRESS:9421 --dir DATADIR    # a chunkserver
     distrifs-mount %[5]s MOUNTPOINT    # a client
`, what, id, login.CredentialsDir(dir), printable.Word(dir), printable.Word(address), quotedFlags, quotedForce)
}
