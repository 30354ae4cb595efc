package view

import (
	"context"
	"iter"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/atime"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/client/internal/datarpc"
	"github.com/distrifs/distrifs/client/internal/metacache"
	"github.com/distrifs/distrifs/client/internal/openfile"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

const pageBytes = 256 << 10 // of one reply to ReadDir

// View combines the sources of metadata. All pointers are required.
type View struct {
	Sessions *session.Manager
	RPC      *datarpc.Master
	Cache    *metacache.Cache
	Chunks   *chunkmap.Map
	Files    *openfile.Table
	Atimes   *atime.Tracker

	Entries, Attributes, Listings HitCounter
}

// GetAttr returns attributes from the cache or else the master.
func (v *View) GetAttr(ctx context.Context, ino proto.InodeID) (fstypes.Attr, error) {
	if attr, ok := v.CachedAttr(ino); v.Attributes.Count(ok) {
		return attr, nil
	}
	attr, err := v.RPC.GetAttr(ctx, ino)
	if err != nil {
		return fstypes.Attr{}, err
	}
	return v.Merge(attr), nil
}

// CachedAttr is GetAttr without the master.
func (v *View) CachedAttr(ino proto.InodeID) (fstypes.Attr, bool) {
	attr, ok := v.Cache.Attr(ino)
	if !ok {
		return fstypes.Attr{}, false
	}
	return v.Atimes.Overlay(v.Files.MergeCached(attr)), true
}

// CachedAttrs is CachedAttr for a listing. It counts the entries that it leaves without attributes.
func (v *View) CachedAttrs(entries []fstypes.DirEntry) (missing int) {
	missing = v.Cache.FillAttrs(entries)
	for _, attr := range v.Files.Among(attrsIn(entries)) {
		if current, ok := v.CachedAttr(attr.Inode); ok {
			*attr = current
		}
	}
	v.Atimes.OverlayAll(attrsIn(entries))
	return missing
}

// Merge adds dirty data and unreported reads to attributes from the master.
func (v *View) Merge(attr fstypes.Attr) fstypes.Attr { return v.Atimes.Overlay(v.Files.Merge(attr)) }

// Replied caches the leases and attributes in the reply to a read, and is then Merge.
func (v *View) Replied(began metacache.Ticket, grants *pb.Grants, a *pb.Attr) fstypes.Attr {
	attr := wire.Attr(a)
	v.Cache.Admit(began, grants).PutAttr(&attr)
	return v.Merge(attr)
}

// Mutated is Replied for the reply to a mutation, which must have ended.
func (v *View) Mutated(m *metacache.Mutation, a *pb.Attr) fstypes.Attr {
	attr := wire.Attr(a)
	m.PutAttr(&attr)
	return v.Applied(metacache.Applied{Attr: attr})
}

// Applied is Merge for the result of this client's own mutation.
func (v *View) Applied(a metacache.Applied) fstypes.Attr {
	return v.Atimes.Overlay(v.Files.MergeOwn(a.Attr, a.Mark))
}

// TryAcquire requests an exclusive lease unless another client is using the inode.
func (v *View) TryAcquire(ctx context.Context, ino proto.InodeID) (attr fstypes.Attr, granted bool) {
	began := v.Cache.Begin()
	reply, err := v.Sessions.TryAcquire(ctx, ino)
	if err != nil {
		return attr, false
	}
	return v.Replied(began, reply.Grants, reply.Attr), len(reply.Grants.GetExclusive()) > 0
}

// ReadPage reads one page of a directory from the master. It also caches the other directories that
// come with the reply. An inode with queued changes gets its cached attributes, or none.
func (v *View) ReadPage(ctx context.Context, cred fstypes.Cred, req *pb.ReadDirRequest) (fstypes.DirPage, error) {
	return v.ReadPages(ctx, cred, req, func(proto.InodeID, fstypes.DirPage) {})
}

// ReadPages is ReadPage, and also passes each of the other directories to also.
func (v *View) ReadPages(ctx context.Context, cred fstypes.Cred, req *pb.ReadDirRequest, also func(proto.InodeID, fstypes.DirPage)) (fstypes.DirPage, error) {
	ino := proto.InodeID(req.Inode)
	req.MaxBytes, req.First = pageBytes, req.Attrs && v.Cache.Enabled()
	began, stamp := v.Cache.Begin(), v.Chunks.Stamp()
	reply, outdated, err := session.Read(ctx, v.Sessions, cred, "readdir", wire.InodeName(ino), ino, func(ctx context.Context, who *pb.Caller) (*pb.ReadDirReply, error) {
		req.Caller = who
		return v.Sessions.Master().ReadDir(ctx, req)
	})
	if err != nil {
		return fstypes.DirPage{}, err
	}
	fill, chains := v.Cache.Admit(began, reply.Grants), chunkmap.Chains(reply.Chains)
	decode := func(dir proto.InodeID, cookie uint64, reply *pb.ReadDirReply) (fstypes.DirPage, error) {
		from, err := listing.Read(reply.Entries)
		if err != nil {
			return fstypes.DirPage{}, wire.InodeName(dir).E(proto.Malformed, "readdir", "invalid reply from the master: "+err.Error())
		}
		entries := make([]fstypes.DirEntry, 0, from.Len())
		attrs, firsts := make([]fstypes.Attr, 0, from.Len()), make([]chunkmap.First, 0, from.Len())
		for e := (listing.Entry{}); from.Next(&e); {
			entry := fstypes.DirEntry{Name: string(e.Name), Inode: proto.InodeID(e.Inode), Type: e.Type, Cookie: e.Cookie}
			if e.Attr != nil && !outdated(entry.Inode) {
				attrs = append(attrs, wire.Attr(e.Attr))
				firsts = append(firsts, chunkmap.First{Location: chains.Location(e.First), Stamp: stamp, Change: e.Attr.Change})
				entry.Attr = &attrs[len(attrs)-1]
			}
			entries = append(entries, entry)
		}
		fill.PutFiles(attrs, firsts)
		for _, attr := range v.Files.Among(attrsIn(entries)) {
			*attr = v.Files.Merge(*attr)
		}
		v.Atimes.OverlayAll(attrsIn(entries))
		for i := range entries {
			if req.Attrs && outdated(entries[i].Inode) {
				v.CachedAttrs(entries[i : i+1])
			}
		}
		if req.First {
			v.Files.Listed(dir, cookie, entries)
		}
		return fill.PutPage(dir, cookie, reply, entries), nil
	}
	page, err := decode(ino, req.Cookie, reply)
	if err != nil {
		return page, err
	}
	for _, other := range reply.Also {
		if outdated(proto.InodeID(other.Inode)) {
			continue
		}
		whole, err := decode(proto.InodeID(other.Inode), 0, other)
		if err != nil {
			return page, err
		}
		also(proto.InodeID(other.Inode), whole)
	}
	return page, nil
}

func attrsIn(entries []fstypes.DirEntry) iter.Seq[*fstypes.Attr] {
	return func(yield func(*fstypes.Attr) bool) {
		for i := range entries {
			if attr := entries[i].Attr; attr != nil && !yield(attr) {
				return
			}
		}
	}
}
