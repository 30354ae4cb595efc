package files

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/endpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

// RemoveCommand returns 'distrifs rm'.
func RemoveCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "rm PATH...",
		Short: "Remove files or directories",
		Args:  cli.Args(0, -1),
		Long: `Remove remote files like rm(1). If one PATH fails, the others are still removed. With -r the
master walks the tree, so it takes no round trip for each file.`,
		Example: `distrifs rm :/docs/old.pdf
distrifs rm -r :/docs`,
	}
	recursive := c.Flags().BoolP("recursive", "r", false, "remove directories and their contents; also -R")
	cli.AcceptCapitalR(c.Flags())
	force := c.Flags().BoolP("force", "f", false, "ignore paths that do not exist")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if len(args) == 0 && !*force {
			return cli.Args(1, -1)(c, args)
		}
		each := remote.EachTogether
		if *recursive { // each tree shows its progress
			each = remote.Each
		}
		return each(ctx, "rm", args, *master, remote.Modify, func(c *client.Client, at remote.Location) error {
			err := removePath(ctx, c, at, *recursive)
			if *force && (errors.Is(err, proto.NotFound) || errors.Is(err, proto.NotDir)) {
				return nil
			}
			return err
		})
	})
	return c
}

func removePath(ctx context.Context, c *client.Client, at remote.Location, recursive bool) error {
	attr, err := c.Lstat(ctx, at.Path)
	switch {
	case err != nil:
		return err
	case at.Path == "/":
		return fmt.Errorf("%s: the root directory cannot be removed", at)
	case !attr.IsDir():
		return c.Remove(ctx, at.Path)
	case path.Base(at.Path) == "." && !strings.HasPrefix(path.Base(at.Text), ".") && !strings.Contains(at.Text, ":"):
		return fmt.Errorf("%s: refusing a mount point, or the directory of a symbolic link; to remove a link, leave out the slash", at)
	case !recursive:
		return fmt.Errorf("%s: is a directory; use -r to remove it and its contents", at)
	}
	progress := output.NewProgress(true)
	defer progress.End()
	return c.RemoveTree(ctx, at.Path, progress.Counting("removed"))
}

// MkdirCommand returns 'distrifs mkdir'.
func MkdirCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:     "mkdir PATH...",
		Short:   "Create directories",
		Args:    cli.Args(1, -1),
		Long:    "Create remote directories like mkdir(1).",
		Example: "distrifs mkdir -p :/docs/2026/07",
	}
	parents := c.Flags().BoolP("parents", "p", false, "create missing parents and accept existing directories")
	cli.MarkSettings(c.Flags(), "parents")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		cred := remote.OwnCred()
		return remote.EachTogether(ctx, "mkdir", args, *master, remote.Modify, func(c *client.Client, at remote.Location) error {
			if *parents {
				return c.MkdirAll(ctx, at.Path, 0o777)
			}
			return endpoint.Remote{Client: c, Cred: cred}.Mkdir(ctx, at.Path, 0o777)
		})
	})
	return c
}

// MoveCommand returns 'distrifs mv'.
func MoveCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "mv SRC... DST",
		Short: "Move or rename files within a cluster",
		Args:  cli.Args(2, -1),
		Long: `Move files within one cluster like mv(1): into DST if it is a directory, otherwise to the
name DST. Each move is atomic, so it cannot leave its volume.`,
		Example: `distrifs mv :/docs/draft.pdf :/docs/final.pdf
distrifs mv :/a :/b :/archive`,
	}
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		sources, err := remote.ParseAll(args[:len(args)-1], *master, remote.Modify)
		if err != nil {
			return err
		}
		last, err := remote.ParseAll(args[len(args)-1:], *master, remote.FollowDir|remote.Modify)
		if err != nil {
			return err
		}
		return remote.WithConnections("mv", func(conns *remote.Connections) error {
			target, to, err := conns.Open(ctx, last[0])
			if err != nil {
				return err
			}
			m := mover{to: to, several: len(sources) > 1}
			m.target = sync.OnceValues(func() (client.Attr, error) { return target.Stat(ctx, to.Path) })
			return conns.EachTogether(ctx, sources, func(c *client.Client, from remote.Location) error {
				if c.Cluster() != target.Cluster() {
					return fmt.Errorf("%s and %s are in different clusters; use cp -r, then rm -r", from, to)
				}
				return m.move(ctx, c, from)
			})
		})
	})
	return c
}

// mover is one run of mv.
type mover struct {
	to      remote.Location
	several bool                        // there is more than one source
	target  func() (client.Attr, error) // what was at to before the first move
	moved   sync.Map                    // the sources' new paths
}

func (m *mover) move(ctx context.Context, c *client.Client, from remote.Location) error {
	source, err := c.Lstat(ctx, from.Path)
	if err != nil {
		return err
	}
	name := m.to.Path
	switch attr, err := m.target(); {
	case err == nil && attr.IsDir():
		name = remote.Join(name, from.Base())
	case err != nil && !remote.IsDangling(err):
		return err
	case m.several || m.to.IsDir && !source.IsDir():
		return fmt.Errorf("%s: not a directory", m.to)
	}
	if _, taken := m.moved.Load(name); taken {
		return endpoint.JustCreatedError(from.Path, name)
	}
	cluster := endpoint.Remote{Client: c}
	if err := endpoint.RefuseSameFile(ctx, cluster, from.Path, cluster, name); err != nil {
		return err
	}
	err = c.RenamePath(ctx, from.Path, name)
	if err == nil {
		m.moved.Store(name, true)
	} else if proto.KindOf(err) == proto.CrossDevice {
		return fmt.Errorf("%w; to move it to another volume, use cp -a, then rm -r", err)
	}
	return err
}
