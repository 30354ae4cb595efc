package fusefs

import (
	"context"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// caches are what the kernel keeps of what it was told under leases, for the client to
// have it forgotten.
type caches struct{ s *fileSystem }

var _ client.KernelCaches = caches{}

// AwaitEntries implements client.KernelCaches.
func (c caches) AwaitEntries(ctx context.Context, dir proto.InodeID) { c.s.awaitEntries(ctx, dir) }

// Revoke implements client.KernelCaches.
func (c caches) Revoke(ctx context.Context, ino proto.InodeID, writesBlocked <-chan struct{}) (resume func()) {
	node := c.s.node(ino)
	resume = c.s.nodes.holdReads(node)
	revocation{fileSystem: c.s, id: node, writesBlocked: writesBlocked}.run(ctx)
	return resume
}

// Discard implements client.KernelCaches.
func (c caches) Discard(ctx context.Context, ino proto.InodeID) {
	revocation{fileSystem: c.s, id: c.s.node(ino), leaseLost: true}.run(ctx)
}

// DropAttrs implements client.Caches. The kernel takes no lock for this that a request
// could hold.
func (c caches) DropAttrs(ino proto.InodeID) (known bool) {
	return c.s.notify(c.s.node(ino), -1, 0) != fuse.ENOENT
}

// DropPages implements client.Caches. The kernel waits for requests that read or write
// the pages, and writes back what was changed through a mapping.
func (c caches) DropPages(ino proto.InodeID) { c.s.dropAll(c.s.node(ino)) }

// DropNames implements client.Caches. The kernel takes the lock on the directory for each
// name, which calls hold that change its names, or list them.
func (c caches) DropNames(dir proto.InodeID, names []string) {
	node := c.s.node(dir)
	for _, name := range names {
		c.s.kernel.ExpireEntry(node, name)
	}
}
