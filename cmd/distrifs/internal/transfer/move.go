package transfer

import (
	"context"
	"fmt"
	"os"
	"strings"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/endpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/proto"
)

// MoveCommand returns 'distrifs mv'.
func MoveCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "mv SRC... DST",
		Short: "Move or rename files within a cluster",
		Args:  cli.Args(2, -1),
		Long: `Move files within one cluster like mv(1): into DST if it is a directory, otherwise to the
name DST. A move within a volume is atomic. Into another volume, it is a copy as by cp -a,
after which the source is removed.`,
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
			m := mover{to: to, several: len(sources) > 1, moved: map[string]bool{}}
			return conns.Each(ctx, sources, func(c *client.Client, from remote.Location) error {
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
	several bool            // there is more than one source
	moved   map[string]bool // the sources' new paths
}

func (m *mover) move(ctx context.Context, c *client.Client, from remote.Location) error {
	source, err := c.Lstat(ctx, from.Path)
	if err != nil {
		return err
	}
	name := m.to.Path
	switch attr, err := c.Stat(ctx, name); {
	case err == nil && attr.IsDir():
		name = remote.Join(name, from.Base())
	case err != nil && !remote.IsDangling(err):
		return err
	case m.several || m.to.IsDir && !source.IsDir():
		return fmt.Errorf("%s: not a directory", m.to)
	}
	if m.moved[name] {
		return endpoint.JustCreatedError(from.Path, name)
	}
	cluster := endpoint.Remote{Client: c}
	if err := endpoint.RefuseSameFile(ctx, cluster, from.Path, cluster, name); err != nil {
		return err
	}
	err = c.RenamePath(ctx, from.Path, name)
	if proto.KindOf(err) == proto.CrossDevice {
		err = moveByCopy(ctx, c, from.Path, name)
	}
	m.moved[name] = err == nil
	return err
}

// moveByCopy moves a file or a tree across the boundary of a volume, as mv(1) does between
// filesystems. It changes neither name unless everything was copied.
func moveByCopy(ctx context.Context, c *client.Client, from, to string) error {
	cp := newCopier()
	cp.recursive, cp.keepAttrs, cp.archive = true, true, true
	cp.src = side{endpoint.Remote{Client: c, Cred: remote.OwnCred()}, c}
	cp.dst, cp.progress = cp.src, output.NewBar(os.Stderr, "copying", true)
	defer cp.progress.Finish()

	from, temporary := strings.TrimRight(from, "/"), temporaryName(to)
	i, err := cp.src.endpoint.Stat(ctx, from, false)
	if err != nil {
		return err
	}
	if i.IsDir() && endpoint.IsWithin(ctx, cp.dst.endpoint, to, i.ID) {
		return endpoint.IntoItselfError(from, to)
	}
	err = cp.copyAll(ctx, from, temporary, i)
	if err == nil && cp.failures.any() {
		err = fmt.Errorf("%s was not moved, because not all of it could be copied", from)
	}
	if err == nil {
		err = context.Cause(ctx)
	}
	if err == nil {
		err = c.RenamePath(ctx, temporary, to)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupLimit)
		defer cancel()
		_ = removeAll(ctx, c, temporary, i) // it may not exist
		return asFinal(err, temporary, to)
	}
	if err := removeAll(ctx, c, from, i); err != nil {
		return fmt.Errorf("the copy %s is complete, but its source remains: %w", output.Printable(to), err)
	}
	return nil
}

func removeAll(ctx context.Context, c *client.Client, name string, i endpoint.Info) error {
	if i.IsDir() {
		return c.RemoveTree(ctx, name, func(uint64) {})
	}
	return c.Remove(ctx, name)
}
