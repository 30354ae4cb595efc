package filecopy

import (
	"context"
	"io"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
)

// End is the source or the destination of a copy.
type End struct {
	Client *client.Client // nil: the path is local
	Path   string
	// Open, unless nil, is the file at Path, and the caller closes it. A destination must be new
	// and empty. The copy syncs it, as its rename would.
	Open *client.File
}

// Copy copies a regular file. At least one end is in a cluster.
func Copy(ctx context.Context, from, to End, opts client.TransferOptions) error {
	switch hooks.UseFiles(&opts, from.Open, to.Open); {
	case from.Client == nil:
		return to.Client.Upload(ctx, from.Path, to.Path, opts)
	case to.Client == nil:
		return from.Client.Download(ctx, from.Path, to.Path, opts)
	}
	return from.Client.Copy(ctx, from.Path, to.Client, to.Path, opts)
}

// Stream copies data of unknown size to a cluster. A file that it creates gets mode.
func Stream(ctx context.Context, from io.Reader, to End, mode uint32) error {
	var opts client.TransferOptions
	hooks.UseFiles(&opts, nil, to.Open)
	return to.Client.UploadStream(ctx, from, to.Path, mode, opts)
}

// MayWrite reports whether the attributes of a file prove that the client's user may overwrite it.
func MayWrite(c *client.Client, file *client.Attr) bool { return hooks.MayWrite(c, file) }
