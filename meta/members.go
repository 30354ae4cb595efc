package meta

import (
	"cmp"
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/security"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// followGroupEvery is how often the leader looks for what no request has finished: a removal that a
// failover has interrupted, or a master with new credentials.
const followGroupEvery = time.Second

func (t *term) group() security.Group {
	id, view := t.store.Group().Identity(), t.store.Group().Node().View()
	g := security.Group{ID: id.Group, Self: view.Self, Settled: view.Settled()}
	for _, m := range view.Membership.Members {
		g.Members = append(g.Members, m.ID)
	}
	return g
}

// followGroup brings the masters' identities in line with the group.
func (t *term) followGroup(ctx context.Context) error {
	return t.members.Exclusively(ctx, func() error { return t.security.FollowGroup(ctx, t.group()) })
}

func (t *term) keepFollowingGroup(ctx context.Context) {
	for syncx.Sleep(ctx, followGroupEvery) == nil {
		if t.freshness.Await(ctx) == nil {
			_ = t.followGroup(ctx) // it fails with the leadership or on a full disk
		}
	}
}

// removeMaster logs the member's identity first, so that the next leader can finish the revocation.
func (t *term) removeMaster(ctx context.Context, keeper *security.Keeper, address string) (*pb.RemoveMasterReply, error) {
	if err := t.followGroup(ctx); err != nil {
		return nil, err
	}
	before := keeper.Policy()
	member, err := t.members.Remove(ctx, address)
	if err == nil || proto.KindOf(err) == proto.NotFound { // an earlier leader may have removed it
		err = cmp.Or(t.followGroup(ctx), err)
	}
	if err != nil {
		return nil, err
	}
	return t.security.DescribeRemoval(before, t.group(), member), nil
}
