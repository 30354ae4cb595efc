package volume

import (
	"context"
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/proto/pb"
)

// quotasAt is enclosing, also for a user without credentials. That user's reply lacks the accounts
// of others, which must not be shown as unused.
func (f *quotaFlags) quotasAt(ctx context.Context, v *invocation) (*pb.VolumeReply, error) {
	if v.mount == nil {
		return v.enclosing(ctx, f.users()...)
	}
	reply, own, err := v.mount.Volume(ctx, v.at.Path)
	if id := f.quota.ID; own != nil && (f.quota.Scope == pb.QuotaScope_QUOTA_USER && id != own.Uid ||
		f.quota.Scope == pb.QuotaScope_QUOTA_GROUP && id != own.Gid && !slices.Contains(own.Groups, id)) {
		return nil, fmt.Errorf("%s: permission denied: without credentials, you see only your own quotas and those of your groups", v.at)
	}
	return reply, err
}
