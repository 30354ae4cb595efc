package quota

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto/pb"
)

// CheckChanges fails if the sum of some changes would grow an account beyond its limit. An account
// that does not grow passes, even if it is over its limit. The volumes must exist, and export, which
// may be nil, is the caller's.
func (l *Lender) CheckChanges(ctx context.Context, call *session.Call, changes []*pb.UsageChange, export *pb.Export) error {
	if !l.Enabled() {
		return nil
	}
	return l.obtain(ctx, call, func(st *state.State) *shortage {
		all := growthOf(st, changes)
		for _, a := range slices.SortedFunc(maps.Keys(all), state.Account.Compare) {
			if !fits(all[a], room(st.Limit(a), firmUsage(st, a))) {
				return &shortage{account: a, why: describeGrowth(st, a, all[a], export)}
			}
		}
		// A check takes nothing from the trash, so that still fills the totals.
		maps.DeleteFunc(all, func(a state.Account, _ state.Usage) bool { return a.Scope == state.ScopeTotal })
		return l.findShortage(st, all)
	})
}

func growthOf(st *state.State, changes []*pb.UsageChange) needs {
	type net struct{ inodes, bytes int64 }
	sums := map[state.Account]net{}
	for _, c := range changes {
		accounts, _ := st.Limited(state.Payer{Volume: c.Volume, UID: c.Uid, GID: c.Gid})
		for _, a := range accounts {
			if a.Scope != state.ScopeTotal || c.Bytes > 0 { // a snapshot keeps what a restore removes
				sums[a] = net{sums[a].inodes + c.Inodes, sums[a].bytes + c.Bytes}
			}
		}
	}
	all := needs{}
	for a, n := range sums {
		if n.inodes > 0 || n.bytes > 0 {
			all[a] = state.Usage{Inodes: uint64(max(n.inodes, 0)), Bytes: uint64(max(n.bytes, 0))}
		}
	}
	return all
}

func describeGrowth(st *state.State, a state.Account, need state.Usage, export *pb.Export) string {
	where := "a volume around the export"
	if path := PathOf(st, a.Volume, export); path != "" {
		where = fmt.Sprintf("the volume %.300q", path)
	}
	who := [...]string{"", fmt.Sprintf("user %d in ", a.ID), fmt.Sprintf("group %d in ", a.ID), "with its snapshots and trash, "}[a.Scope] + where
	limit, used := st.Limit(a), firmUsage(st, a)
	if need.Inodes > room(limit, used).Inodes {
		return fmt.Sprintf("%s uses %d of %d inodes, and would need %d more", who, used.Inodes, limit.Inodes, need.Inodes)
	}
	return fmt.Sprintf("%s uses %s of %s, and would need %s more", who, humanize.IBytes(used.Bytes), humanize.IBytes(limit.Bytes), humanize.IBytes(need.Bytes))
}
