package transfer

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// How much is read and printed at once, in bytes. A small file gets a small buffer.
const (
	minCatBuffer = 16 << 10
	catBuffer    = 1 << 20
)

// CatCommand returns 'distrifs cat'.
func CatCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:     "cat PATH...",
		Short:   "Print files",
		Args:    cli.Args(1, -1),
		Long:    "Write the contents of remote files to standard output.",
		Example: "distrifs cat :/docs/notes.txt",
	}
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		return remote.Each(ctx, "cat", args, *master, remote.Follow, func(c *client.Client, at remote.Location) error {
			return cat(ctx, c, at.Path, output.Stdout(ctx))
		})
	})
	return c
}

func cat(ctx context.Context, c *client.Client, name string, out io.Writer) error {
	attr, err := c.Stat(ctx, name)
	if err != nil {
		return err
	}
	if attr.IsDir() {
		return fmt.Errorf("%s: is a directory", name)
	}
	f, err := c.Open(ctx, name)
	if err != nil {
		return err
	}
	defer f.Close()
	buf := make([]byte, min(attr.Size+minCatBuffer, catBuffer))
	for off := int64(0); ; {
		n, err := f.ReadAtContext(ctx, buf, off)
		off += int64(n)
		if _, failed := out.Write(buf[:n]); failed != nil {
			return failed
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}
