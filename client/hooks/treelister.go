package hooks

import (
	"context"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/internal/parts"
)

// TreeLister is [client.Client.List] for one depth-first walk, in one goroutine. dir has the
// attributes that the walk has found for the path. It lists directories before they are asked for,
// so a listing may be as old as the walk.
type TreeLister func(ctx context.Context, path string, dir *client.Attr) ([]client.DirEntry, error)

// NewTreeLister returns the lister for a new walk.
func NewTreeLister(c *client.Client) TreeLister { return parts.Of(c).NewTreeLister() }
