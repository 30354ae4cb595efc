package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// attrService reads and changes the attributes of one inode.
type attrService struct {
	*requests
	*locator
}

func (s *attrService) GetAttr(ctx context.Context, r *request, req *pb.GetAttrRequest) (*pb.AttrReply, error) {
	if r.Session != nil && r.Session.HasDiskCache() { // it asks this way for an offer that was withheld
		s.chains.Settle(ctx, proto.InodeID(req.Inode))
	}
	var attr state.Attr
	err := r.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
		if attr, kind = st.Attr(proto.InodeID(req.Inode)); kind == proto.OK {
			r.Cover(attr.Inode)
		}
		return kind
	})
	if err != nil {
		return nil, err
	}
	return &pb.AttrReply{Attr: wire.Attr(attr), Grants: r.Grants}, nil
}

func (s *attrService) SetAttr(ctx context.Context, r *request, req *pb.SetAttrRequest) (*pb.AttrReply, error) {
	c := &state.SetAttr{Header: s.header(r), Inode: proto.InodeID(req.Inode)}
	if kind := wire.FillSetAttr(c, req); kind != proto.OK {
		return nil, r.Fail(kind, "")
	}
	if c.Set&(state.SetSize|state.DropSetIDs|state.DropCapability) != 0 && s.sessions.HasWritable(r.Session, c.Inode) {
		c.Set |= state.SetOpened
	}
	c.KeepOld = c.Set&state.SetSize != 0 && c.Size == 0 && s.keepsOld(r)
	r.NeedLength = req.GetSize() > 0
	r.patchBlockMap(req.KnowsBlockMap, c.Blocks())
	reply, err := s.mutateInode(ctx, r, c.Inode, c, r.Exists(c.Inode))
	if err == nil && req.GetSize() > 0 {
		reply.ClientLevel = uint32(proto.OldestLevel) // without it, 0.5.0 frees no tail
		tail := s.cluster.ChunkBlocks((c.Size - 1) / s.cluster.ChunkSize)
		tail.Start = c.Blocks().Start
		s.chains.Release(ctx, c.Inode, tail)
	}
	return reply, err
}

// keepsOld reports whether a truncation to zero keeps the old content until the next sync. An older
// client does not report the sync of an empty file, so a power cut could undo its synced truncation.
func (s *requests) keepsOld(r *request) bool {
	return s.store.FeatureLevel() >= state.RewriteLevel && s.sessions.Supports(r.Session, state.RewriteLevel)
}

func (s *attrService) ReadLink(ctx context.Context, r *request, req *pb.ReadLinkRequest) (*pb.ReadLinkReply, error) {
	var target []byte
	ino := proto.InodeID(req.Inode)
	err := r.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
		if target, kind = st.ReadLink(ino); kind == proto.OK {
			r.Cover(ino)
		}
		return kind
	})
	if err != nil {
		return nil, err
	}
	return &pb.ReadLinkReply{Target: target, Grants: r.Grants}, nil
}

func (s *attrService) GetXattr(ctx context.Context, r *request, req *pb.GetXattrRequest) (*pb.GetXattrReply, error) {
	reply, ino := &pb.GetXattrReply{}, proto.InodeID(req.Inode)
	if err := s.awaitLiveRights(ctx, r, ino, nil); err != nil {
		return nil, err
	}
	err := r.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
		r.Cover(ino)
		reply.Value, kind = st.GetXattr(ino, req.Name, r.Cred)
		return kind
	})
	if err != nil {
		return nil, err
	}
	return reply, nil
}

// maxListedValues bounds the bytes of values in a listing. A client caches no more.
const maxListedValues = 4096

// xattrValues returns ListXattrReply.Values. Access to a snapshot depends on more than the inode,
// so a client could not check it.
func xattrValues(st *state.State, ino proto.InodeID, cred state.Cred, names [][]byte) (values [][]byte) {
	const maxNames = 64 // each lookup is a linear search
	if all, _ := st.ListXattr(ino, state.Cred{}); len(all) != len(names) || len(names) > maxNames || ino.InSnapshot() {
		return nil
	}
	size := 0
	for _, name := range names {
		value, kind := st.GetXattr(ino, name, cred)
		if size += len(value); kind != proto.OK || size > maxListedValues {
			return nil
		}
		values = append(values, value)
	}
	return values
}

func (s *attrService) ListXattr(ctx context.Context, r *request, req *pb.GetAttrRequest) (*pb.ListXattrReply, error) {
	reply, ino := &pb.ListXattrReply{}, proto.InodeID(req.Inode)
	err := r.AdmitRead(ctx, func(st *state.State) (kind proto.Kind) {
		r.Cover(ino)
		reply.Names, kind = st.ListXattr(ino, r.Cred)
		reply.Values = xattrValues(st, ino, r.Cred, reply.Names)
		return kind
	})
	if err != nil {
		return nil, err
	}
	return reply, nil
}

func (s *attrService) SetXattr(ctx context.Context, r *request, req *pb.SetXattrRequest) (*pb.AttrReply, error) {
	switch {
	case len(req.Name) > proto.MaxXattrName:
		return nil, r.Fail(proto.Range, "")
	case len(req.Value) > state.MaxXattrValue:
		return nil, r.Fail(proto.TooBig, "")
	}
	c := &state.SetXattr{
		Header: s.header(r), Inode: proto.InodeID(req.Inode), Name: req.Name, Value: req.Value,
		Create: req.Create, Replace: req.Replace,
	}
	return s.mutateInode(ctx, r, c.Inode, c, r.Exists(c.Inode))
}

func (s *attrService) RemoveXattr(ctx context.Context, r *request, req *pb.RemoveXattrRequest) (*pb.AttrReply, error) {
	c := &state.RemoveXattr{Header: s.header(r), Inode: proto.InodeID(req.Inode), Name: req.Name}
	return s.mutateInode(ctx, r, c.Inode, c, func(st *state.State) proto.Kind {
		r.Cover(c.Inode)
		_, kind := st.GetXattr(c.Inode, c.Name, state.Cred{})
		return kind
	})
}
