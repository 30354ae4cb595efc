package metacache

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/window"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A refill brings up to so many inodes of each kind: firstPool at first, then twice as many each time,
// and fewer again when they are not used.
const firstPool = 128

var poolWindow = window.Doubling[uint32]{Min: 16, Max: 512}

// maxPooledPolicies bounds the storage policies that the pool has files for.
const maxPooledPolicies = 8

// pool holds inodes reserved at the master, so that a local create cannot fail later. Each is
// leased exclusively and counts as open. The pool is under the cache's mutex because a recall must
// find an inode either here or in the lease table.
type pool struct {
	files   map[uint32][]reserved // by the storage policy that their first chunks were placed for
	others  []reserved
	target  uint32 // size of the last refill, or what shrink has left; 0 before the first
	taken   uint32 // since the last shrink
	filling bool
}

type reserved struct {
	ino   proto.InodeID
	first chunkmap.Location // of a file
}

func (p *pool) take(file bool, policy uint32) (r reserved, ok bool) {
	switch files := p.files[policy]; {
	case file && len(files) > 0:
		r, p.files[policy] = files[0], files[1:]
	case !file && len(p.others) > 0:
		r, p.others = p.others[0], p.others[1:]
	default:
		return r, false
	}
	p.taken++
	return r, true
}

// refill returns a request if the pool is running low and none is in flight.
func (p *pool) refill(policy uint32) *pb.ReserveRequest {
	files, others := uint32(len(p.files[policy])), uint32(len(p.others))
	if p.filling || min(files, others) > p.target/2 {
		return nil
	}
	target := poolWindow.Next(cmp.Or(p.target, firstPool/2))
	request := func(held uint32) uint32 {
		if held <= p.target/2 { // this kind is being used
			return target
		}
		return target - min(target, held)
	}
	req := &pb.ReserveRequest{Files: request(files), Others: request(others), Policy: &policy}
	p.target, p.filling = target, true
	return req
}

// shrink removes and returns the inodes beyond twice what was taken since its last call.
func (p *pool) shrink() (unused []proto.InodeID) {
	keep := max(2*min(p.taken, poolWindow.Max), poolWindow.Min)
	if p.taken = 0; p.filling || keep > p.target {
		return nil
	}
	p.target = keep
	cut := func(list []reserved) []reserved {
		n := min(len(list), int(keep))
		for _, r := range list[n:] {
			unused = append(unused, r.ino)
		}
		return slices.Clone(list[:n])
	}
	for policy, files := range p.files {
		p.files[policy] = cut(files)
	}
	p.others = cut(p.others)
	return unused
}

// stock adds the usable inodes of a reply. It returns the rest, and any that had to make room.
func (p *pool) stock(policy uint32, reply *pb.ReserveReply, usable map[uint64]bool) (unused []proto.InodeID) {
	if p.files == nil {
		p.files = map[uint32][]reserved{}
	}
	if _, known := p.files[policy]; !known && len(p.files) == maxPooledPolicies {
		oldest := slices.Min(slices.Collect(maps.Keys(p.files)))
		for _, r := range p.files[oldest] {
			unused = append(unused, r.ino)
		}
		delete(p.files, oldest)
	}
	for i, ino := range reply.Files {
		if usable[ino] && i < len(reply.Chunks) {
			p.files[policy] = append(p.files[policy], reserved{proto.InodeID(ino), chunkmap.FromWire(reply.Chunks[i])})
		} else {
			unused = append(unused, proto.InodeID(ino))
		}
	}
	for _, ino := range reply.Others {
		if usable[ino] {
			p.others = append(p.others, reserved{ino: proto.InodeID(ino)})
		} else {
			unused = append(unused, proto.InodeID(ino))
		}
	}
	return unused
}

func (p *pool) remove(ino proto.InodeID) (found bool) {
	matches := func(r reserved) bool { return r.ino == ino }
	for policy, files := range p.files {
		if i := slices.IndexFunc(files, matches); i >= 0 {
			p.files[policy] = slices.Delete(files, i, i+1)
			return true
		}
	}
	i := slices.IndexFunc(p.others, matches)
	if i >= 0 {
		p.others = slices.Delete(p.others, i, i+1)
	}
	return i >= 0
}

func (p *pool) removeFiles(unusable func(first chunkmap.Location) bool) (removed []proto.InodeID) {
	for policy, files := range p.files {
		p.files[policy] = slices.DeleteFunc(files, func(r reserved) bool {
			remove := unusable(r.first)
			if remove {
				removed = append(removed, r.ino)
			}
			return remove
		})
	}
	return removed
}

func (p *pool) each(visit func(proto.InodeID)) {
	for _, list := range append(slices.Collect(maps.Values(p.files)), p.others) {
		for _, r := range list {
			visit(r.ino)
		}
	}
}

func (p *pool) clear() { *p = pool{filling: p.filling} }

// takeReserved takes an inode from the pool, and refills the pool in the background.
func (c *Cache) takeReserved(file bool, policy uint32) (reserved, bool) {
	r, ok := c.pool.take(file, policy)
	if req := c.pool.refill(policy); req != nil {
		c.cfg.Go(func() { c.reserve(req) })
	}
	return r, ok
}

// reserve fills the pool. c.mu is not held.
func (c *Cache) reserve(req *pb.ReserveRequest) {
	began := c.Begin()
	reply, err := c.cfg.Master.Reserve(c.ctx, req)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.pool.filling = false
	c.changed.Broadcast()
	if err != nil { // creates go to the master meanwhile
		return
	}
	usable := make(map[uint64]bool, len(reply.Grants.GetExclusive()))
	current := uint64(began) >= c.session.oldest && !c.session.resuming // a Hello in flight lacks them
	for _, ino := range reply.Grants.GetExclusive() {
		usable[ino] = current && !c.session.recalls.voids(proto.InodeID(ino), reply.Grants.Recalls)
	}
	c.unreserve(c.pool.stock(req.GetPolicy(), reply, usable))
}

// ShrinkPool gives back the reserved inodes that the client has had no use for since the last call.
// Each costs the master an orphan and a lease, and lengthens the Hello after a failover.
func (c *Cache) ShrinkPool() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unreserve(c.pool.shrink())
}

// AvoidHead gives back the reserved files whose chains start at a chunkserver that this client has
// failed to reach. Each would wait for it again. The master avoids that head once it has been told.
func (c *Cache) AvoidHead(node proto.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unreserve(c.pool.removeFiles(func(first chunkmap.Location) bool { return len(first.Chain) > 0 && first.Chain[0].Node == node }))
}

// DropFenced gives back the reserved files whose locations are older than a fence. One request
// replaces them all, whereas each would have its first write refused.
func (c *Cache) DropFenced(fence proto.Fence) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unreserve(c.pool.removeFiles(func(first chunkmap.Location) bool { return first.Fence < fence }))
}

// unreserve works in the background because the session's lock comes before c.mu.
func (c *Cache) unreserve(inodes []proto.InodeID) {
	if len(inodes) > 0 {
		c.cfg.Go(func() {
			for _, ino := range inodes {
				c.cfg.Master.Closed(ino)
			}
		})
	}
}

// AwaitPool waits for a refill of the inode pool if that may be all that keeps a create in dir from
// being local. It reports whether to try again.
func (c *Cache) AwaitPool(ctx context.Context, dir proto.InodeID) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.pool.filling {
		return false
	}
	if l := c.mutableWithXattrs(dir); l == nil || len(c.pool.files[l.attr.Policy]) > 0 && len(c.pool.others) > 0 {
		return false
	}
	defer c.wakeOn(ctx)()
	for c.pool.filling && ctx.Err() == nil {
		c.changed.Wait()
	}
	return ctx.Err() == nil
}
