package client

import (
	"context"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// GetXattr reads an extended attribute; NoAttr if it is not there.
func (c *Client) GetXattr(ctx context.Context, cred Cred, ino proto.InodeID, name string) ([]byte, error) {
	switch value, there, known := c.leases.xattr(cred, ino, name, unix.R_OK); {
	case there:
		return value, nil
	case known || c.leases.lacks(ino, name):
		return nil, proto.NoAttr
	}
	began := c.leases.begin()
	reply, err := session.Call(ctx, c.sessions, cred, "getxattr", wire.InodeName(ino)+" "+name, func(ctx context.Context, who *pb.Caller) (*pb.GetXattrReply, error) {
		return c.master.GetXattr(ctx, &pb.GetXattrRequest{Caller: who, Inode: uint64(ino), Name: []byte(name)})
	})
	if proto.KindOf(err) == proto.NoAttr {
		c.leases.noteLack(began, ino, name)
	}
	if err != nil {
		return nil, err
	}
	return reply.Value, nil
}

// ListXattr names the extended attributes.
func (c *Client) ListXattr(ctx context.Context, cred Cred, ino proto.InodeID) ([]string, error) {
	if names, known := c.leases.xattrNames(cred, ino); known {
		return names, nil
	}
	reply, err := session.Call(ctx, c.sessions, cred, "listxattr", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.ListXattrReply, error) {
		return c.master.ListXattr(ctx, &pb.GetAttrRequest{Caller: who, Inode: uint64(ino)})
	})
	if err != nil {
		return nil, err
	}
	names := make([]string, 0, len(reply.Names))
	for _, name := range reply.Names {
		names = append(names, string(name))
	}
	return names, nil
}

// SetXattr sets an extended attribute. Flags are XATTR_CREATE and XATTR_REPLACE;
// any other is Invalid.
func (c *Client) SetXattr(ctx context.Context, cred Cred, ino proto.InodeID, name string, value []byte, flags uint32) error {
	if flags&^(unix.XATTR_CREATE|unix.XATTR_REPLACE) != 0 {
		return proto.E(proto.Invalid, "setxattr", wire.InodeName(ino)+" "+name, "these flags are not supported")
	}
	if attr, at, done := c.setXattrHere(cred, ino, name, value, flags); done {
		c.changedHere(attr, at)
		return nil
	}
	own := c.leases.changingModes(ino)
	reply, _, err := session.Mutate(ctx, c.sessions, cred, "setxattr", wire.InodeName(ino)+" "+name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.SetXattr(ctx, &pb.SetXattrRequest{
			Caller: who, Inode: uint64(ino), Name: []byte(name), Value: value,
			Create: flags&unix.XATTR_CREATE != 0, Replace: flags&unix.XATTR_REPLACE != 0,
		})
	})
	own.ended(reply.GetGrants(), err)
	if err != nil {
		return err
	}
	attr := c.learnedOwn(own, reply.Grants, reply.Attr)
	return c.refuseNameless("setxattr", &attr)
}

// RemoveXattr removes an extended attribute; NoAttr if it is not there.
func (c *Client) RemoveXattr(ctx context.Context, cred Cred, ino proto.InodeID, name string) error {
	if attr, at, done := c.removeXattrHere(cred, ino, name); done {
		c.changedHere(attr, at)
		return nil
	}
	if _, there, known := c.leases.xattr(cred, ino, name, unix.W_OK); known && !there {
		return proto.NoAttr
	}
	own := c.leases.changingModes(ino)
	reply, _, err := session.Mutate(ctx, c.sessions, cred, "removexattr", wire.InodeName(ino)+" "+name, func(ctx context.Context, who *pb.Caller) (*pb.AttrReply, error) {
		return c.master.RemoveXattr(ctx, &pb.RemoveXattrRequest{Caller: who, Inode: uint64(ino), Name: []byte(name)})
	})
	own.ended(reply.GetGrants(), err)
	if err != nil {
		return err
	}
	attr := c.learnedOwn(own, reply.Grants, reply.Attr)
	return c.refuseNameless("removexattr", &attr)
}
