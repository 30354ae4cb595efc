package client

import (
	"context"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// SetFlags replaces the flags of a regular file or directory, as chattr(1) does. Only root may change
// them. Attr.Flags has the present ones.
func (c *Client) SetFlags(ctx context.Context, cred Cred, ino proto.InodeID, flags proto.InodeFlags) error {
	if err := c.files.FlushInode(ctx, ino); err != nil { // without leases, no recall does that
		return err
	}
	_, err := session.Call(ctx, c.sessions, c.effective(cred), "set the flags of", wire.InodeName(ino), func(ctx context.Context, who *pb.Caller) (*pb.SetFlagsReply, error) {
		return pb.NewFlagsClient(c.conn).SetFlags(ctx, &pb.SetFlagsRequest{Caller: who, Inode: uint64(ino), Flags: uint32(flags)})
	})
	if err == nil {
		_, err = c.GetAttr(ctx, ino) // likewise for the files that are open here
	}
	return err
}
