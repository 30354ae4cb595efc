package volume

import (
	"context"
	"fmt"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto/pb"
)

// quotasAt is enclosing, also for a user without credentials. It returns the account to show first.
// That user's reply lacks the accounts of others, and the shared ones without a limit, which must not
// be shown as unused.
func (f *quotaFlags) quotasAt(ctx context.Context, v *invocation) (reply *pb.VolumeReply, first accountRow, err error) {
	var user *pb.Caller
	if v.mount == nil {
		reply, err = v.enclosing(ctx, f.users()...)
	} else {
		reply, user, err = v.mount.Volume(ctx, v.at.Path)
	}
	if err != nil {
		return nil, first, err
	}
	switch first = f.own(reply.Volume); {
	case user == nil || first.hasLimit():
	case f.quota.Scope == pb.QuotaScope_QUOTA_VOLUME:
		first = selected(reply.Volume, client.Quota{Scope: pb.QuotaScope_QUOTA_USER, ID: user.Uid})
	case f.quota.Scope == pb.QuotaScope_QUOTA_USER && f.quota.ID != user.Uid,
		f.quota.Scope == pb.QuotaScope_QUOTA_GROUP && len(f.limited(reply.Enclosing)) == 0:
		err = fmt.Errorf("%s: permission denied: without credentials, you see only your own quotas and those of your groups", v.at)
	case f.quota.Scope == pb.QuotaScope_QUOTA_GROUP:
		first = f.limited(reply.Enclosing)[0]
	}
	return reply, first, err
}
