package meta

import (
	"context"
	"math"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// The calls that only read.

// look enters a reading call and runs fn while nothing changes; as observe has it, fn
// names what it reads and may run several times. The grants are for the answer.
func (m *Master) look(ctx context.Context, caller *pb.Caller, op, subject string, fn func(r *request, st *state.State) proto.Kind) (*pb.Grants, error) {
	r, err := m.enter(caller, op, subject)
	if err != nil {
		return nil, err
	}
	defer r.end()
	err = r.AdmitRead(ctx, func(st *state.State) proto.Kind { return fn(r, st) })
	return r.Grants, err
}

// Lookup finds a name in a directory.
func (m *Master) Lookup(ctx context.Context, req *pb.LookupRequest) (*pb.AttrReply, error) {
	reply, parent := &pb.AttrReply{}, proto.InodeID(req.Parent)
	grants, err := m.look(ctx, req.Caller, "look up", wire.EntryName(req.Parent, req.Name), func(r *request, st *state.State) proto.Kind {
		attr, kind := st.Lookup(parent, req.Name, r.Cred)
		switch {
		case kind == proto.OK:
			reply.Attr, reply.First = wire.Attr(attr), nil
			if req.First {
				reply.First = m.first(st, &attr)
			}
			r.Cover(attr.Inode)
		case kind == proto.NotFound && req.Absent:
			reply.Attr, reply.First = nil, nil
		default:
			return kind
		}
		reply.ParentChange = changeOf(st, parent)
		r.Cover(parent)
		return proto.OK
	})
	if err != nil {
		return nil, err
	}
	reply.Grants = grants
	return reply, nil
}

// GetAttr gives the attributes of an inode.
func (m *Master) GetAttr(ctx context.Context, req *pb.GetAttrRequest) (*pb.AttrReply, error) {
	var attr state.Attr
	grants, err := m.look(ctx, req.Caller, "get attributes of", wire.InodeName(req.Inode), func(r *request, st *state.State) (kind proto.Kind) {
		if attr, kind = st.Attr(proto.InodeID(req.Inode)); kind == proto.OK {
			r.Cover(attr.Inode)
		}
		return kind
	})
	if err != nil {
		return nil, err
	}
	return &pb.AttrReply{Attr: wire.Attr(attr), Grants: grants}, nil
}

// ReadLink gives the target of a symlink.
func (m *Master) ReadLink(ctx context.Context, req *pb.ReadLinkRequest) (*pb.ReadLinkReply, error) {
	var reply pb.ReadLinkReply
	grants, err := m.look(ctx, req.Caller, "read link", wire.InodeName(req.Inode), func(r *request, st *state.State) (kind proto.Kind) {
		if reply.Target, kind = st.ReadLink(proto.InodeID(req.Inode)); kind == proto.OK {
			r.Cover(proto.InodeID(req.Inode))
		}
		return kind
	})
	if err != nil {
		return nil, err
	}
	reply.Grants = grants
	return &reply, nil
}

// GetXattr gives the value of an extended attribute.
func (m *Master) GetXattr(ctx context.Context, req *pb.GetXattrRequest) (*pb.GetXattrReply, error) {
	var reply pb.GetXattrReply
	_, err := m.look(ctx, req.Caller, "get attribute of", wire.InodeName(req.Inode), func(r *request, st *state.State) (kind proto.Kind) {
		r.Cover(proto.InodeID(req.Inode))
		reply.Value, kind = st.GetXattr(proto.InodeID(req.Inode), req.Name, r.Cred)
		return kind
	})
	if err != nil {
		return nil, err
	}
	return &reply, nil
}

// ListXattr gives the names of the extended attributes.
func (m *Master) ListXattr(ctx context.Context, req *pb.GetAttrRequest) (*pb.ListXattrReply, error) {
	var reply pb.ListXattrReply
	_, err := m.look(ctx, req.Caller, "list attributes of", wire.InodeName(req.Inode), func(r *request, st *state.State) (kind proto.Kind) {
		r.Cover(proto.InodeID(req.Inode))
		reply.Names, kind = st.ListXattr(proto.InodeID(req.Inode), r.Cred)
		return kind
	})
	if err != nil {
		return nil, err
	}
	return &reply, nil
}

// Bounds of a page of a directory.
const (
	maxDirEntries = 4096
	maxAlso       = 64 // directories beside the one that is asked for
	maxDirBytes   = 1 << 20
	dirEntryBytes = 32  // of an entry beside its name, about
	dirAttrBytes  = 100 // of its attributes, about
	dirFirstBytes = 20  // of its first chunk, about
)

// ReadDir gives a page of a directory's entries, without "." and "..".
func (m *Master) ReadDir(ctx context.Context, req *pb.ReadDirRequest) (*pb.ReadDirReply, error) {
	var reply *pb.ReadDirReply
	ino := proto.InodeID(req.Inode)
	grants, err := m.look(ctx, req.Caller, "read directory", wire.InodeName(req.Inode), func(r *request, st *state.State) (kind proto.Kind) {
		if len(req.Also) > maxAlso || req.Deep > maxAlso {
			return proto.TooLarge
		}
		if r.Cover(ino); req.Alone {
			r.WantExclusive = ino
		}
		p := m.newPager(req)
		if reply, kind = p.page(st, r.Cred, ino, req.Cookie); kind != proto.OK {
			return kind
		}
		if reply.End {
			reply.Also = p.others(st, r.Cred, reply)
		}
		reply.Chains = p.chains.list
		r.Listing = coherence.Listing{Entries: reply.Entries, Also: reply.Also, Exclusive: req.Alone, Recall: req.Recall}
		return proto.OK
	})
	if err != nil {
		return nil, err
	}
	reply.Grants = grants
	reply.Also = slices.DeleteFunc(reply.Also, func(l *pb.ReadDirReply) bool { return !l.End })
	return reply, nil
}

// pager fills an answer with entries, until there is no more room.
type pager struct {
	m       *Master
	req     *pb.ReadDirRequest
	entries int // that may follow
	size    int // of what may follow
	chains  chainList
	attr    pb.Attr     // of the entry that is being put in,
	chunk   state.Chunk // and its first one
}

func (m *Master) newPager(req *pb.ReadDirRequest) *pager {
	return &pager{m: m, req: req, entries: bounded(req.MaxEntries, maxDirEntries), size: bounded(req.MaxBytes, maxDirBytes)}
}

// page lists a directory, behind a cookie. One entry always finds room.
func (p *pager) page(st *state.State, cred state.Cred, ino proto.InodeID, cookie uint64) (*pb.ReadDirReply, proto.Kind) {
	if kind := st.Access(ino, cred, 4); kind != proto.OK {
		return nil, kind
	}
	parent, kind := st.Parent(ino)
	if kind != proto.OK {
		return nil, kind
	}
	page := &pb.ReadDirReply{Parent: uint64(parent), Change: changeOf(st, ino), End: true, Entries: &pb.Entries{Attrs: p.req.Attrs}}
	kind = st.ReadDir(ino, cookie, func(e state.DirEntry) bool {
		entry, cost := p.entry(st, e)
		if page.Entries.Count > 0 && (p.entries <= 0 || cost > p.size) {
			page.End = false
			return false
		}
		p.entries--
		p.size -= cost
		listing.Add(page.Entries, &entry)
		return true
	})
	return page, kind
}

// others lists directories beside one, as long as there is room. Which of them may be granted, and so
// told, is seen later.
func (p *pager) others(st *state.State, cred state.Cred, first *pb.ReadDirReply) (list []*pb.ReadDirReply) {
	dirs, most := p.req.Also, len(p.req.Also)
	if p.req.Deep > 0 {
		dirs, most = append(subdirectories(first), dirs...), int(p.req.Deep)
	}
	for ; len(dirs) > 0 && len(list) < most; dirs = dirs[1:] {
		page, kind := p.page(st, cred, proto.InodeID(dirs[0]), 0)
		if kind != proto.OK {
			continue // whoever asks for it by itself hears why
		}
		if !page.End || p.entries < 0 || p.size < 0 {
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
		if listing.Type(page.Entries, i) == directory {
			dirs = append(dirs, listing.Inode(page.Entries, i))
		}
	}
	return dirs
}

// entry makes one, which is valid until the next call.
func (p *pager) entry(st *state.State, e state.DirEntry) (entry listing.Entry, cost int) {
	cost = dirEntryBytes + len(e.Name)
	entry = listing.Entry{Name: e.Name, Inode: uint64(e.Inode), Type: e.Type, Cookie: e.Cookie}
	if !p.req.Attrs {
		return entry, cost
	}
	if _, growing := st.Growing(e.Inode); growing { // who wants to know asks for the file itself
		return entry, cost
	}
	if attr, kind := st.Attr(e.Inode); kind == proto.OK {
		wire.PutAttr(&p.attr, &attr)
		entry.Attr = &p.attr
		if p.req.First {
			entry.First = p.firstOf(st, &attr)
			cost += dirFirstBytes
		}
	}
	return entry, cost + dirAttrBytes
}

// bounded reads a limit of a request: 0 stands for the largest.
func bounded(asked uint32, most int) int {
	if asked == 0 || int64(asked) > int64(most) {
		return most
	}
	return int(asked)
}

// StatFS counts usable space and inodes.
func (m *Master) StatFS(ctx context.Context, req *pb.StatFSRequest) (*pb.StatFSReply, error) {
	var stats state.Stats
	_, err := m.look(ctx, req.Caller, "stat filesystem", "", func(_ *request, st *state.State) proto.Kind {
		stats = st.Stats()
		return proto.OK
	})
	if err != nil {
		return nil, err
	}
	capacity := m.capacity.Update()
	if capacity.Starting {
		return nil, proto.E(proto.Unavailable, "stat filesystem", "", "the master has just started and has heard from too few chunkservers")
	}
	inodes := stats.Named() + stats.Directories + stats.Others
	return &pb.StatFSReply{
		TotalBytes: capacity.TotalBytes, FreeBytes: capacity.FreeBytes,
		Inodes: inodes, FreeInodes: min(capacity.FreeChunks, math.MaxUint32-min(inodes, math.MaxUint32)),
	}, nil
}
