package metacache

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/window"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var poolWindow = window.Doubling[uint32]{Min: 128, Max: 512} // inodes of each kind

// pool holds inodes reserved at the master, so that a local create cannot fail later. Each is
// leased exclusively and counts as open. The pool is under the cache's mutex because a recall must
// find an inode either here or in the lease table.
type pool struct {
	files, others []reserved
	target        uint32 // of the last request
	filling       bool
}

type reserved struct {
	ino   proto.InodeID
	first chunkmap.Location // of a file
}

func (p *pool) take(file bool) (r reserved, ok bool) {
	from := &p.others
	if file {
		from = &p.files
	}
	if ok = len(*from) > 0; ok {
		r, *from = (*from)[0], (*from)[1:]
	}
	return r, ok
}

// refill returns a request if the pool is running low and none is in flight.
func (p *pool) refill() *pb.ReserveRequest {
	target, files, others := poolWindow.Next(p.target), uint32(len(p.files)), uint32(len(p.others))
	if p.filling || min(files, others) > target/2 {
		return nil
	}
	p.target, p.filling = target, true
	return &pb.ReserveRequest{Files: target - min(target, files), Others: target - min(target, others)}
}

// stock adds the usable inodes of a reply and returns the rest.
func (p *pool) stock(reply *pb.ReserveReply, usable map[uint64]bool) (unused []proto.InodeID) {
	for i, ino := range reply.Files {
		if usable[ino] && i < len(reply.Chunks) {
			p.files = append(p.files, reserved{proto.InodeID(ino), chunkmap.FromWire(reply.Chunks[i])})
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
	for _, from := range []*[]reserved{&p.files, &p.others} {
		if i := slices.IndexFunc(*from, func(r reserved) bool { return r.ino == ino }); i >= 0 {
			*from = slices.Delete(*from, i, i+1)
			return true
		}
	}
	return false
}

func (p *pool) each(visit func(proto.InodeID)) {
	for _, r := range slices.Concat(p.files, p.others) {
		visit(r.ino)
	}
}

func (p *pool) clear() { *p = pool{filling: p.filling} }

// takeReserved takes an inode from the pool, and refills the pool in the background.
func (c *Cache) takeReserved(file bool) (reserved, bool) {
	r, ok := c.pool.take(file)
	if req := c.pool.refill(); req != nil {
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
	c.unreserve(c.pool.stock(reply, usable))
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
	if p := &c.pool; !p.filling || len(p.files) > 0 && len(p.others) > 0 || c.mutableWithXattrs(dir) == nil {
		return false
	}
	defer c.wakeOn(ctx)()
	for c.pool.filling && ctx.Err() == nil {
		c.changed.Wait()
	}
	return ctx.Err() == nil
}
