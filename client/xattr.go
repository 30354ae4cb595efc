package client

import (
	"context"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// GetXattr reads an extended attribute. It fails with NoAttr if there is none of that name.
func (c *Client) GetXattr(ctx context.Context, cred Cred, ino proto.InodeID, name string) ([]byte, error) {
	cred = c.effective(cred)
	value, exists, known := c.cache.Xattr(cred, ino, name, posix.Read)
	if !known && c.cache.BeginXattrQuery(ino).ShouldList {
		if _, err := c.ListXattr(ctx, cred, ino); err != nil {
			return nil, err
		}
		value, exists, known = c.cache.Xattr(cred, ino, name, posix.Read)
	}
	switch {
	case exists:
		return value, nil
	case known:
		return nil, proto.NoAttr
	}
	query := c.cache.BeginXattrQuery(ino)
	reply, _, err := session.Read(ctx, c.sessions, cred, "getxattr", proto.Ref{Inode: ino, Text: name}, ino, func(ctx context.Context, who *pb.Caller) (*pb.GetXattrReply, error) {
		return c.master.GetXattr(ctx, &pb.GetXattrRequest{Caller: who, Inode: uint64(ino), Name: []byte(name)})
	})
	if proto.KindOf(err) == proto.NoAttr {
		query.PutAbsent(name)
	}
	if err != nil {
		return nil, err
	}
	return reply.Value, nil
}

// ListXattr returns the names of the extended attributes that cred may see.
func (c *Client) ListXattr(ctx context.Context, cred Cred, ino proto.InodeID) ([]string, error) {
	cred = c.effective(cred)
	if names, known := c.cache.XattrNames(cred, ino); known {
		return names, nil
	}
	query := c.cache.BeginXattrQuery(ino)
	reply, _, err := session.Read(ctx, c.sessions, cred, "listxattr", wire.InodeName(ino), ino, func(ctx context.Context, who *pb.Caller) (*pb.ListXattrReply, error) {
		return c.master.ListXattr(ctx, &pb.GetAttrRequest{Caller: who, Inode: uint64(ino)})
	})
	if err != nil {
		return nil, err
	}
	query.PutList(reply)
	names := make([]string, 0, len(reply.Names))
	for _, name := range reply.Names {
		names = append(names, string(name))
	}
	return names, nil
}

// SetXattr sets an extended attribute. Flags are XATTR_CREATE and XATTR_REPLACE of setxattr(2); any
// other is rejected as Invalid.
func (c *Client) SetXattr(ctx context.Context, cred Cred, ino proto.InodeID, name string, value []byte, flags uint32) error {
	cred = c.effective(cred)
	if flags&^(unix.XATTR_CREATE|unix.XATTR_REPLACE) != 0 {
		return proto.Ref{Inode: ino, Text: name}.E(proto.Invalid, "setxattr", "these flags are not supported")
	}
	if applied, done := c.cache.SetXattr(cred, ino, name, value, flags); done {
		c.view.Applied(applied)
		return nil
	}
	return c.mutateXattr(ctx, cred, "setxattr", ino, name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.SetXattr(ctx, &pb.SetXattrRequest{
			Caller: who, Inode: uint64(ino), Name: []byte(name), Value: value,
			Create: flags&unix.XATTR_CREATE != 0, Replace: flags&unix.XATTR_REPLACE != 0,
		})
	})
}

// RemoveXattr removes an extended attribute. It fails with NoAttr if there is none of that name.
func (c *Client) RemoveXattr(ctx context.Context, cred Cred, ino proto.InodeID, name string) error {
	cred = c.effective(cred)
	if applied, done := c.cache.RemoveXattr(cred, ino, name); done {
		c.view.Applied(applied)
		return nil
	}
	if _, exists, known := c.cache.Xattr(cred, ino, name, posix.Write); known && !exists {
		return proto.NoAttr
	}
	return c.mutateXattr(ctx, cred, "removexattr", ino, name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.RemoveXattr(ctx, &pb.RemoveXattrRequest{Caller: who, Inode: uint64(ino), Name: []byte(name)})
	})
}

func (c *Client) mutateXattr(ctx context.Context, cred Cred, op string, ino proto.InodeID, name string, send attrRPC) error {
	m := c.cache.BeginAttrMutation(ino)
	reply, _, err := session.Mutate(ctx, c.sessions, cred, op, proto.Ref{Inode: ino, Text: name}, send)
	if m.End(reply.GetGrants(), err); err != nil {
		return err
	}
	attr := c.view.Mutated(m, reply.Attr)
	return c.refuseUnlinked(op, &attr)
}
