package meta

import (
	"context"
	"slices"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// lookupService reads directories.
type lookupService struct {
	*requests
	*locator
}

func (s *lookupService) Lookup(ctx context.Context, r *request, req *pb.LookupRequest) (*pb.AttrReply, error) {
	reply, parent := &pb.AttrReply{}, proto.InodeID(req.Parent)
	if err := s.awaitLiveRights(ctx, r, parent, req.Name); err != nil {
		return nil, err
	}
	r.EntryIn = parent
	err := r.AdmitRead(ctx, func(st *state.State) proto.Kind {
		reply.Attr, reply.First = nil, nil
		defer r.Cover(parent) // also on failure, which its holder's pending changes may cure
		attr, kind := st.Lookup(parent, req.Name, r.Cred)
		if kind == proto.NotFound && req.Snapshots && string(req.Name) == proto.SnapshotDir {
			attr, kind = st.SnapshotDirOf(parent)
		}
		switch {
		case kind == proto.OK:
			reply.Attr = wire.Attr(attr)
			if req.First {
				reply.First = s.locateFirst(st, &attr)
			}
			r.Cover(attr.Inode)
		case kind == proto.NotFound && req.Absent: // the client caches a negative entry
		default:
			return kind
		}
		reply.ParentChange = changeOf(st, parent)
		return proto.OK
	})
	if err != nil {
		return nil, err
	}
	reply.Grants = r.Grants
	return reply, nil
}

// Limits of a ReadDir reply.
const (
	maxDirEntries = 4096
	maxDirBytes   = 1 << 20
	maxAlso       = 64 // directories besides the requested one
)

// Approximate sizes in a ReadDir reply.
const (
	dirEntryBytes = 32 // without the name
	dirAttrBytes  = 100
	dirFirstBytes = 20
)

func (s *lookupService) ReadDir(ctx context.Context, r *request, req *pb.ReadDirRequest) (*pb.ReadDirReply, error) {
	var reply *pb.ReadDirReply
	ino := proto.InodeID(req.Inode)
	if err := s.awaitLiveRights(ctx, r, ino, nil); err != nil {
		return nil, err
	}
	list := func(st *state.State) (kind proto.Kind) {
		if len(req.Also) > maxAlso || req.Deep > maxAlso {
			return proto.TooLarge
		}
		if r.Cover(ino); req.Alone {
			r.WantExclusive = ino
		}
		p := &pager{
			st: st, leases: s.leases, cred: r.Cred, root: r.Peer.Root(), req: req, firsts: firstChunks{chains: s.chains},
			entries: limit(req.MaxEntries, maxDirEntries), bytes: limit(req.MaxBytes, maxDirBytes),
		}
		if reply, kind = p.page(ino, req.Cookie); kind != proto.OK {
			return kind
		}
		if reply.End {
			reply.Also = p.prefetch(reply)
		}
		reply.Chains = p.firsts.table
		r.Listing = coherence.Listing{Entries: reply.Entries, Also: reply.Also, Exclusive: req.Alone, Recall: req.Recall, SpareOpen: req.SpareOpen}
		return proto.OK
	}
	err := r.AdmitRead(ctx, list)
	if err == nil && req.Wait && r.AwaitListing(ctx) {
		err = r.AdmitRead(ctx, list)
	}
	if err != nil {
		return nil, err
	}
	reply.Grants = r.Grants
	reply.Also = slices.DeleteFunc(reply.Also, func(dir *pb.ReadDirReply) bool { return !dir.End }) // not leased
	return reply, nil
}

// limit caps a requested limit; 0 asks for the largest.
func limit(requested uint32, largest int) int {
	if requested == 0 || int64(requested) > int64(largest) {
		return largest
	}
	return int(requested)
}

// pager fills one ReadDir reply.
type pager struct {
	st             *state.State
	leases         *coherence.Leases
	cred           state.Cred
	root           proto.InodeID // of the caller's export
	req            *pb.ReadDirRequest
	entries, bytes int // the remaining budget
	firsts         firstChunks
	attr           pb.Attr // scratch space for the current entry
}

// page lists a directory after a cookie. The first entry is included even if it exceeds the budget.
func (p *pager) page(ino proto.InodeID, cookie uint64) (*pb.ReadDirReply, proto.Kind) {
	if kind := p.st.Access(ino, p.cred, posix.Read); kind != proto.OK {
		return nil, kind
	}
	parent, kind := p.st.Parent(ino)
	if kind != proto.OK {
		return nil, kind
	}
	if ino == p.root {
		parent = ino
	}
	page := &pb.ReadDirReply{Parent: uint64(parent), Change: changeOf(p.st, ino), End: true, Entries: &pb.Entries{Attrs: p.req.Attrs}}
	kind = p.st.ReadDir(ino, cookie, func(e state.DirEntry) bool {
		entry, size := p.entry(e)
		if page.Entries.Count > 0 && (p.entries <= 0 || size > p.bytes) {
			page.End = false
			return false
		}
		p.entries--
		p.bytes -= size
		listing.Add(page.Entries, &entry)
		return true
	})
	return page, kind
}

// prefetch lists further directories, each completely, while the budget lasts.
func (p *pager) prefetch(requested *pb.ReadDirReply) (list []*pb.ReadDirReply) {
	dirs, count := p.req.Also, len(p.req.Also)
	if p.req.Deep > 0 {
		dirs, count = append(subdirectories(requested), dirs...), int(p.req.Deep)
	}
	for ; len(dirs) > 0 && len(list) < count; dirs = dirs[1:] {
		page, kind := p.page(proto.InodeID(dirs[0]), 0)
		if kind != proto.OK {
			continue // a direct request for it gets the error
		}
		if !page.End || p.entries < 0 || p.bytes < 0 {
			break
		}
		page.Inode = dirs[0]
		list = append(list, page)
		if p.req.Deep > 0 {
			dirs = append(dirs, subdirectories(page)...)
		}
	}
	return list
}

func subdirectories(page *pb.ReadDirReply) (dirs []uint64) {
	for i := range int(page.Entries.Count) {
		if listing.Type(page.Entries, i) == posix.TypeDir {
			dirs = append(dirs, listing.Inode(page.Entries, i))
		}
	}
	return dirs
}

// entry converts a directory entry. The result is valid until the next call.
func (p *pager) entry(e state.DirEntry) (entry listing.Entry, size int) {
	size = dirEntryBytes + len(e.Name)
	entry = listing.Entry{Name: e.Name, Inode: uint64(e.Inode), Type: e.Type, Cookie: e.Cookie}
	if !p.req.Attrs {
		return entry, size
	}
	if _, growing := p.st.Growing(e.Inode); growing || p.leases.InDoubt(p.st, e.Inode) { // only a request for the file finds its length
		return entry, size
	}
	if attr, kind := p.st.Attr(e.Inode); kind == proto.OK {
		wire.PutAttr(&p.attr, &attr)
		entry.Attr = &p.attr
		if p.req.First {
			entry.First = p.firsts.locate(p.st, &attr)
			size += dirFirstBytes
		}
	}
	return entry, size + dirAttrBytes
}
