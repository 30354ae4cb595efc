package hooks

import (
	"context"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Listings reads several directories in one request, as the client's user.
type Listings struct{ c *clientParts }

// List returns those calls for a client.
func List(c *client.Client) Listings { return Listings{parts.Of(c)} }

// MaySearch reports whether the attributes of a directory prove that the user may search it. In a
// snapshot they do not, because the live directory has a say too.
func (l Listings) MaySearch(dir *client.Attr) bool {
	cred := l.c.Effective(*l.c.Cred)
	return metacache.Permits(cred, dir, posix.Exec) && (cred.UID == 0 || !dir.Inode.InSnapshot())
}

// Begin returns the first page of a directory. It calls found with those of the further directories
// that the master could list whole and at once.
func (l Listings) Begin(ctx context.Context, dir proto.InodeID, further []uint64, found func(proto.InodeID, client.DirPage)) (client.DirPage, error) {
	req := &pb.ReadDirRequest{Inode: uint64(dir), Also: further, Attrs: true, Recall: true, Wait: true}
	return l.c.ReadPages(ctx, l.c.Effective(*l.c.Cred), req, found)
}

// Complete returns what [client.Client.List] does for a directory with that first page.
func (l Listings) Complete(ctx context.Context, dir proto.InodeID, first client.DirPage) ([]client.DirEntry, error) {
	return l.c.ListFrom(ctx, dir, first)
}
