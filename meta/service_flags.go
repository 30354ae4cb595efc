package meta

import (
	"context"

	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// setFlags recalls every lease, so that all acknowledged writes come before the flags. Overwrites
// bypass the master, so it then fences the chunks of an immutable file. Their new locations are not
// writable. If the term ends in between, the caller's next attempt fences them.
func (t *term) setFlags(ctx context.Context, caller *request, req *pb.SetFlagsRequest) (*pb.SetFlagsReply, error) {
	r := t.attrService.subrequest(&caller.Call, caller.Subject)
	r.NeedLength = true
	c := &state.SetFlags{Header: r.Header(), Inode: proto.InodeID(req.Inode), Flags: proto.InodeFlags(req.Flags)}
	result, err := r.Mutate(ctx, c, func(st *state.State) proto.Kind {
		r.Cover(c.Inode)
		return st.CheckSetFlags(c)
	})
	if r.End(); err == nil && c.Flags&proto.Immutable != 0 && isRegular(&result.Attr) {
		err = r.Wrap(t.chains.FenceFileNow(ctx, c.Inode))
	}
	return &pb.SetFlagsReply{}, err
}

// checkOpenFlags decides whether an inode's flags allow an open.
func checkOpenFlags(attr *state.Attr, flags uint32, truncate bool) proto.Kind {
	switch {
	case truncate || flags&hostflags.WireTrunc != 0, forWriting(flags) && flags&hostflags.WireAppend == 0:
		return posix.CheckFlags(attr.Flags, posix.Alter)
	case forWriting(flags):
		return posix.CheckFlags(attr.Flags, posix.Extend)
	}
	return proto.OK
}
