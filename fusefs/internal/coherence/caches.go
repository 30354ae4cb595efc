package coherence

import (
	"context"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

var _ client.KernelCaches = (*Tracker)(nil)

// AwaitEntries implements client.KernelCaches.
func (s *Tracker) AwaitEntries(ctx context.Context, dir proto.InodeID) {
	for _, r := range s.pending.list(func(r *reply) bool { return r.dir == dir }) {
		s.awaitReply(ctx, r)
	}
}

// Revoke implements client.KernelCaches.
func (s *Tracker) Revoke(ctx context.Context, ino proto.InodeID, writesBlocked <-chan struct{}) (resume func()) {
	node := s.Node(ino)
	s.probe(node)
	resume = s.nodes.holdReads(node)
	revocation{Tracker: s, id: node, writesBlocked: writesBlocked}.run(ctx)
	return resume
}

// Discard implements client.KernelCaches.
func (s *Tracker) Discard(ctx context.Context, ino proto.InodeID) {
	s.probe(s.Node(ino))
	revocation{Tracker: s, id: s.Node(ino), leaseLost: true}.run(ctx)
}

// DropAttrs implements client.Caches. It waits for no request.
func (s *Tracker) DropAttrs(ino proto.InodeID) (known bool) {
	return s.notify(s.Node(ino), -1, 0) != fuse.ENOENT
}

// DropPages implements client.Caches. The kernel writes back mapped pages, and waits for locked
// ones.
func (s *Tracker) DropPages(ino proto.InodeID) { s.dropAll(s.Node(ino)) }

// DropNames implements client.Caches. It takes the kernel's lock on the directory.
func (s *Tracker) DropNames(dir proto.InodeID, names []string) {
	node := s.Node(dir)
	for _, name := range names {
		s.expireEntry(node, name)
	}
}
