package main

import (
	"context"
	"errors"
	"fmt"
	"path"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

func isNotPermitted(err error) bool {
	return errors.Is(err, proto.NotPermitted) || errors.Is(err, proto.Access)
}

// leadsNowhere reports whether following a path failed as it does for a dangling symlink.
func leadsNowhere(err error) bool {
	return errors.Is(err, proto.NotFound) || errors.Is(err, proto.Loop) || errors.Is(err, proto.NotDir)
}

func isDir(a client.Attr) bool { return a.Mode&syscall.S_IFMT == syscall.S_IFDIR }

func removeCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "rm PATH...",
		Short: "Remove files or directories",
		Args:  cli.Args(0, -1),
		Long:  "Remove remote files like rm(1). If one PATH fails, the others are still removed.",
		Example: `distrifs rm :/docs/old.pdf
distrifs rm -r :/docs`,
	}
	recursive := c.Flags().BoolP("recursive", "r", false, "remove directories and their contents")
	force := c.Flags().BoolP("force", "f", false, "ignore paths that do not exist")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		if len(args) == 0 && !*force {
			return cli.Args(1, -1)(c, args)
		}
		return withRemotes(ctx, "rm", args, *master, func(c *client.Client, at location) error {
			err := removePath(ctx, c, at, *recursive)
			if *force && (errors.Is(err, proto.NotFound) || errors.Is(err, proto.NotDir)) {
				return nil
			}
			return err
		})
	})
	return c
}

func removePath(ctx context.Context, c *client.Client, at location, recursive bool) error {
	attr, err := c.Lstat(ctx, at.path)
	switch {
	case err != nil:
		return err
	case at.path == "/":
		return fmt.Errorf("%s: the root directory cannot be removed", at)
	case !isDir(attr):
		return c.Remove(ctx, at.path)
	case !recursive:
		return fmt.Errorf("%s: is a directory; use -r to remove it and its contents", at)
	}
	return c.RemoveAll(ctx, at.path)
}

func mkdirCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:     "mkdir PATH...",
		Short:   "Create directories",
		Args:    cli.Args(1, -1),
		Long:    "Create remote directories like mkdir(1).",
		Example: "distrifs mkdir -p :/docs/2026/07",
	}
	parents := c.Flags().BoolP("parents", "p", false, "create missing parents and accept existing directories")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		return withRemotes(ctx, "mkdir", args, *master, func(c *client.Client, at location) error {
			if *parents {
				return c.MkdirAll(ctx, at.path, 0o777)
			}
			return remotePlace{c: c, cred: ownCred()}.mkdir(ctx, at.path, 0o777)
		})
	})
	return c
}

func moveCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "mv SRC... DST",
		Short: "Move or rename files within a cluster",
		Args:  cli.Args(2, -1),
		Long: `Move files within one cluster like mv(1): into DST if it is a directory, otherwise to the
name DST. Each move is atomic.`,
		Example: `distrifs mv :/docs/draft.pdf :/docs/final.pdf
distrifs mv :/a :/b :/archive`,
	}
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		paths, err := parseRemotes(args, *master)
		if err != nil {
			return err
		}
		sources, to := paths[:len(paths)-1], paths[len(paths)-1]
		return withConnections("mv", func(conns *connections) error {
			target, err := conns.to(ctx, to.master)
			if err != nil {
				return err
			}
			m := mover{to: to, several: len(sources) > 1, moved: map[string]bool{}}
			return conns.each(ctx, sources, func(c *client.Client, from location) error {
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
	to      location
	several bool            // sources
	moved   map[string]bool // their new paths
}

func (m *mover) move(ctx context.Context, c *client.Client, from location) error {
	source, err := c.Lstat(ctx, from.path)
	if err != nil {
		return err
	}
	name := m.to.path
	switch attr, err := c.Stat(ctx, name); {
	case err == nil && isDir(attr):
		name = joinPath(name, path.Base(from.path))
	case err != nil && !leadsNowhere(err):
		return err
	case m.several || m.to.folder && !isDir(source):
		return fmt.Errorf("%s: not a directory", m.to)
	}
	if m.moved[name] {
		return errJustCreated(from.path, name)
	}
	cluster := remotePlace{c: c}
	if err := refuseSameFile(ctx, cluster, from.path, cluster, name); err != nil {
		return err
	}
	err = c.RenamePath(ctx, from.path, name)
	m.moved[name] = err == nil
	return err
}
