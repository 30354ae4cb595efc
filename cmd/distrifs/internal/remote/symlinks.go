package remote

import (
	"context"
	"fmt"
	"io/fs"
	"os"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
)

// lastEntry removes the slashes and dots at the end of a path, which would lead through a symlink.
func lastEntry(name string) string {
	for {
		shorter := strings.TrimSuffix(strings.TrimSuffix(name, "/."), "/")
		if shorter == name || shorter == "" {
			return name
		}
		name = shorter
	}
}

func isLocalSymlink(name string) bool {
	info, err := os.Lstat(lastEntry(name))
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// RefuseSymlink fails if the last name of an opened location is a symlink, however that is spelled.
// Whoever owns the link could otherwise aim a command that destroys data at another directory.
func RefuseSymlink(ctx context.Context, c *client.Client, l Location) error {
	isLink := l.anchor != nil && l.anchor.endsInSymlink
	if l.anchor == nil {
		attr, err := c.Lstat(ctx, lastEntry(l.Path))
		if err != nil && !IsDangling(err) && !IsNotPermitted(err) { // the command reports those
			return err
		}
		isLink = attr.IsSymlink()
	}
	if isLink {
		return fmt.Errorf("%s is a symbolic link, which this command does not follow; name its target", output.Printable(lastEntry(l.Text)))
	}
	return nil
}

// RefuseFollowing is RefuseSymlink for a command that acts on the name of a symlink itself, as rm
// does. It refuses only the spellings that ask for the target.
func RefuseFollowing(ctx context.Context, c *client.Client, l Location) error {
	if lastEntry(l.Text) == l.Text {
		return nil
	}
	return RefuseSymlink(ctx, c, l)
}
