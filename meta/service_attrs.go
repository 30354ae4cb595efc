package meta

import (
	"context"

	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The calls that change one inode.

// changed is the answer to a change of one inode.
func (m *Master) changed(r *request, ino proto.InodeID, attr state.Attr) *pb.AttrReply {
	m.attestInode(r, ino, &attr)
	return &pb.AttrReply{Attr: wire.Attr(attr), Grants: r.Grants}
}

// SetAttr changes mode, owner, size and times.
func (m *Master) SetAttr(ctx context.Context, req *pb.SetAttrRequest) (*pb.AttrReply, error) {
	r, err := m.enterChange(ctx, req.Caller, "set attributes of", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.end()
	c := &state.SetAttr{Header: m.sessions.Header(&r.Call), Inode: proto.InodeID(req.Inode)}
	if kind := wire.FillSetAttr(c, req); kind != proto.OK {
		return nil, r.Fail(kind, "")
	}
	if c.Set&(state.SetSize|state.DropSetIDs|state.DropCapability) != 0 && m.sessions.HasWritable(r.Session, c.Inode) {
		c.Set |= state.SetOpened
	}
	r.NeedLength = c.Set&state.SetSize != 0 && c.Size > 0
	result, err := m.change(ctx, r, c, r.Exists(c.Inode))
	if err != nil {
		return nil, err
	}
	reply := m.changed(r, c.Inode, result.Attr)
	if req.GetSize() > 0 { // a session that opens from now on sees only the new size
		reply.ClientLevel = uint32(m.sessions.CommonLevel())
	}
	return reply, nil
}

// SetXattr sets an extended attribute.
func (m *Master) SetXattr(ctx context.Context, req *pb.SetXattrRequest) (*pb.AttrReply, error) {
	r, err := m.enterChange(ctx, req.Caller, "set attribute of", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.end()
	c := &state.SetXattr{
		Header: m.sessions.Header(&r.Call), Inode: proto.InodeID(req.Inode), Name: req.Name, Value: req.Value,
		Create: req.Create, Replace: req.Replace,
	}
	if len(req.Name) > proto.MaxXattrName {
		return nil, r.Fail(proto.Range, "")
	}
	if len(req.Value) > state.MaxXattrValue {
		return nil, r.Fail(proto.TooBig, "")
	}
	result, err := m.change(ctx, r, c, r.Exists(c.Inode))
	if err != nil {
		return nil, err
	}
	return m.changed(r, c.Inode, result.Attr), nil
}

// RemoveXattr removes an extended attribute.
func (m *Master) RemoveXattr(ctx context.Context, req *pb.RemoveXattrRequest) (*pb.AttrReply, error) {
	r, err := m.enterChange(ctx, req.Caller, "remove attribute of", wire.InodeName(req.Inode))
	if err != nil {
		return nil, err
	}
	defer r.end()
	c := &state.RemoveXattr{Header: m.sessions.Header(&r.Call), Inode: proto.InodeID(req.Inode), Name: req.Name}
	result, err := m.change(ctx, r, c, func(st *state.State) proto.Kind {
		r.Cover(c.Inode)
		_, kind := st.GetXattr(c.Inode, c.Name, state.Cred{})
		return kind
	})
	if err != nil {
		return nil, err
	}
	return m.changed(r, c.Inode, result.Attr), nil
}
