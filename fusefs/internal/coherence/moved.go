package coherence

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// When a lookup finds a directory that another mount has moved, the kernel moves its dentry, and with it
// working directories and mounts. That takes the lock of the old parent and that of renames, and the kernel
// waits for neither (__d_unalias). The call then fails with ESTALE and starts again once. A call that
// creates a name does not even that (filename_create).
//
// An alias (aliases.go) has no dentry to move, and so cannot fail. It is the answer unless the move can be
// attempted without that risk:
//
//   - One attempt at a time, and none after one that may have failed, so that a restarted call gets aliases.
//   - None if the caller is known not to start again.
//   - If that is unknown, only while nothing on this mount has been taking those locks.
//
// The waits here only decide between the two answers. The oldest node stays the first choice, so that its
// users catch up at a later lookup.

const (
	calmTime = time.Second
	moveWait = 50 * time.Millisecond // for evidence; without it the answer is an alias
)

// attempt is the last reply that has asked the kernel to move a dentry.
type attempt struct {
	*reply
	node   uint64
	dentry *lastDentry
	used   bool // the thread has gone on to the node
}

// chooseNode counts a reply with a directory at a place, and sets ctx.given.
func (s dentries) chooseNode(ctx *Request, source EntrySource, at Place, attr *client.Attr) {
	t := &s.nodes
	var avoid []uint64
	if source == FromLookup {
		s.confirm(ctx, at, attr.Inode)
		avoid = s.mistakable(ctx, at, attr)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	moves := source == FromLookup && s.awaitMovable(ctx, attr.Inode, at, avoid)
	if old := t.subdirs[at]; moves && old != 0 && old != s.usableNodes(attr.Inode)[0] {
		// The lookup may only revalidate the old dentry. The attempt is then left to the one that follows.
		t.mu.Unlock()
		free := s.isUnlocked(ctx, at)
		if t.mu.Lock(); free && t.subdirs[at] == old {
			s.noteDentry(0, at)
			avoid = append(avoid, old)
		}
		moves = s.awaitMovable(ctx, attr.Inode, at, avoid)
	}
	nodes := s.usableNodes(attr.Inode)
	fits := func(node uint64) bool { return t.fits(node, at) && !slices.Contains(avoid, node) }
	wanted := slices.IndexFunc(nodes, func(node uint64) bool { return fits(node) && s.isRecent(t.nodes[node].dirOf().openedAt) })
	if wanted < 0 {
		wanted = slices.IndexFunc(nodes, fits)
	}
	node, revalidates := s.Node(attr.Inode), source == FromLookup && t.revalidates(ctx, at.Dir)
	switch {
	case len(nodes) == 0 && t.nodes[node] == nil:
	case revalidates && slices.Contains(nodes, t.subdirs[at]): // which keeps the dentry
		node = t.subdirs[at]
	case moves:
		node = nodes[0]
		d := t.nodes[node].dentry
		t.attempt = attempt{reply: &reply{thread: ctx.Thread, request: ctx.Number, at: s.now()}, node: node, dentry: d}
	case wanted >= 0 || revalidates && len(nodes) > 0:
		node = nodes[max(wanted, 0)]
	case t.unusedAlias(attr.Inode) != 0:
		node = t.unusedAlias(attr.Inode)
		if !ctx.once { // or the next lookup can move the old one
			s.forgetDentries(nodes, at)
		}
	}
	n := t.get(node)
	if n.lookups++; !revalidates {
		s.noteDentry(node, at)
	}
	ctx.given, ctx.known = node, n.lookups > 1 || n.inherited
}

func (s dentries) isRecent(at time.Time) bool { return s.now().Sub(at) < calmTime }

// awaitMovable reports whether the kernel should attempt to move a directory's oldest node. nodeTable.mu is
// held, but not while it waits.
func (s dentries) awaitMovable(ctx *Request, ino proto.InodeID, to Place, avoid []uint64) bool {
	t := &s.nodes
	var mayRestart, inRename bool
	for began, asked := s.now(), false; ; asked = true {
		nodes := s.usableNodes(ino)
		if len(nodes) == 0 || ctx.once || t.fits(nodes[0], to) || slices.Contains(avoid, nodes[0]) || isAlias(to.Dir) ||
			t.revalidates(ctx, to.Dir) || t.isAbove(nodes[0], to.Dir) {
			return false
		}
		if asked {
			if movable := s.movable(ctx, nodes[0], to, mayRestart, inRename); movable != procfs.Unknown || s.now().Sub(began) >= moveWait {
				return movable == procfs.Yes
			}
		}
		origin, inFlight := t.nodes[nodes[0]].dentry.origin(), s.mayBeInFlight(nodes[0], to)
		t.mu.Unlock()
		switch s.kernel.WillBlock(ctx.Number); {
		case asked && inFlight:
			s.isUnlocked(ctx, origin)
		case asked:
			time.Sleep(pollBackoff.Min)
		default:
			inRename = s.threads.InRename(ctx.Thread) == procfs.Yes // which may hold the locks itself
			restartable := s.threads.InRestartableLookup(ctx.Thread)
			mayRestart = !inRename && restartable == procfs.Yes
			ctx.once = restartable == procfs.No || s.needsRestart != nil && s.needsRestart(ctx.Thread)
		}
		t.mu.Lock()
	}
}

// mayBeInFlight reports whether a reply may still be about to put a node in its old parent, whose lock it
// holds until then. After an attempt it would have to move the dentry back. nodeTable.mu is held.
func (s dentries) mayBeInFlight(node uint64, to Place) bool {
	d := s.nodes.nodes[node].dentry
	from := s.nodes.nodes[d.origin().Dir]
	return !s.weakExpiry && from != nil && d.origin().Dir != to.Dir && from.dirOf().freeAt < d.givenAt
}

// movable tells whether a node's move may be attempted, or Unknown if that may be so in a moment.
// nodeTable.mu is held.
func (s dentries) movable(ctx *Request, node uint64, to Place, mayRestart, inRename bool) procfs.Answer {
	t, last, from := &s.nodes, &s.nodes.attempt, &dirState{}
	if n := t.nodes[t.nodes[node].dentry.origin().Dir]; n != nil && n != t.nodes[to.Dir] {
		from = n.dirOf()
	}
	// A restarted call uses the node too if it begins there, and a hidden user may be another thread.
	wentOn := last.used && last.thread != 0 && (last.node != node || inRename)
	mayHaveFailed := last.reply != nil && last.dentry.unsure && last.dentry.foundAt.IsZero() && !wentOn
	calm := !s.isRecent(t.renamedAt) && !s.isRecent(from.changer.began)
	switch {
	case !calm && (!mayRestart || mayHaveFailed && last.thread == ctx.Thread):
		return procfs.No
	case mayHaveFailed && s.now().Sub(last.at) < moveWait:
		return procfs.Unknown
	case mayHaveFailed && s.isRecent(last.at):
		return procfs.No
	case s.pending.renames.Load() > 0 || from.changer.active > 0 || from.notifying.Load() > 0 || s.mayBeInFlight(node, to):
		return procfs.Unknown
	}
	return procfs.Yes
}

// forgetDentries removes the dentries that nodes have left behind, so that the kernel forgets the unused
// ones. An alias then stays, and its own users keep their dentry. nodeTable.mu is held.
func (s dentries) forgetDentries(nodes []uint64, keep Place) {
	for _, node := range nodes {
		n := s.nodes.nodes[node]
		d := n.dentry
		if d == nil || d.forgotten {
			continue
		}
		n.dead = d.unsure && node != nodes[0] // it would never fit again
		at := d.origin()
		if other := s.nodes.subdirs[at]; at == keep || other != 0 && other != node {
			continue
		}
		d.forgotten = true
		go func() {
			if isAlias(node) || !s.carriesMounts() { // it would detach them
				s.kernel.ForgetEntry(at.Dir, at.Name)
			}
		}()
	}
}
