package quota

import (
	"cmp"
	"slices"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	pageSize       = 512    // volumes in one reply
	maxAccounts    = 1000   // without a quota, in the description of one volume
	maxListedUsers = 50_000 // under the default quota of one volume, in a listing
	pageAccounts   = 10_000 // after which a listing's reply takes no further volume
	maxUsers       = 16     // that a request names
	maxFullest     = 100    // quotas in the status
)

// Reporter describes volumes and quotas. It is safe for concurrent use.
type Reporter struct{ store *store.Store }

// NewReporter returns a Reporter.
func NewReporter(st *store.Store) *Reporter { return &Reporter{st} }

func account(st *state.State, a state.Account) *pb.Account {
	used, limit := st.Usage(a), st.Limit(a)
	out := &pb.Account{
		Scope: pb.QuotaScope(a.Scope), Id: a.ID, ByDefault: limit != state.Usage{} && st.OwnLimit(a) == state.Usage{},
		Bytes: used.Bytes, Inodes: used.Inodes, MaxBytes: limit.Bytes, MaxInodes: limit.Inodes,
	}
	if a.Scope == state.ScopeTotal {
		out.TrashBytes = st.Retained(a.Volume).Evictable()
	}
	return out
}

// defaultUsers lists the users of a volume whom only the quota for every user limits: the fullest, if
// there are more than limit.
func defaultUsers(st *state.State, volume uint32, limit int) (users []*pb.Account) {
	if st.OwnLimit(state.Account{Volume: volume, Scope: state.ScopeEveryUser}) == (state.Usage{}) {
		return nil
	}
	for a := range st.Accounts(volume) {
		if a.HasDefault() && st.OwnLimit(a) == (state.Usage{}) {
			users = append(users, account(st, a))
		}
	}
	if len(users) > limit {
		slices.SortFunc(users, func(a, b *pb.Account) int {
			return cmp.Or(cmp.Compare(proto.QuotaFill(b), proto.QuotaFill(a)), cmp.Compare(a.Id, b.Id))
		})
	}
	return users[:min(len(users), limit)]
}

// info describes a volume with its quotas and some further accounts.
func info(st *state.State, v state.Volume, export *pb.Export, further []state.Account) *pb.VolumeInfo {
	tree := st.Tree(v.ID)
	out := &pb.VolumeInfo{
		Id: v.ID, Parent: v.Parent, Path: []byte(PathOf(st, v.ID, export)),
		Files: tree.Files, Directories: tree.Directories, Bytes: tree.Bytes, ApparentBytes: tree.ApparentBytes,
	}
	retained := st.Retained(v.ID)
	out.SnapshotBytes, out.XattrBytes = retained.Snapshots, retained.Xattrs
	out.Total = account(st, state.Account{Volume: v.ID, Scope: state.ScopeTotal})
	accounts := slices.AppendSeq(append(further, state.Account{Volume: v.ID}), st.QuotasOf(v.ID))
	slices.SortFunc(accounts, state.Account.Compare)
	for _, a := range slices.Compact(accounts) {
		switch a.Scope {
		case state.ScopeTotal:
		case state.ScopeEveryUser:
			out.EveryUser = account(st, a)
		default:
			out.Accounts = append(out.Accounts, account(st, a))
		}
	}
	return out
}

func largestAccounts(st *state.State, volume uint32) (largest []state.Account) {
	for a := range st.Accounts(volume) {
		largest = append(largest, a)
	}
	if len(largest) <= maxAccounts {
		return largest
	}
	slices.SortFunc(largest, func(a, b state.Account) int {
		return cmp.Or(cmp.Compare(st.Usage(b).Bytes, st.Usage(a).Bytes), a.Compare(b))
	})
	return largest[:maxAccounts]
}

func hasQuota(st *state.State, volume uint32) bool {
	for range st.QuotasOf(volume) {
		return true
	}
	return false
}

// Describe reports on a volume for a caller with an export, which may be nil. The reply has the
// accounts of some users, however small they are: in the volume, and wherever they have a limit.
func (r *Reporter) Describe(v state.Volume, export *pb.Export, users []uint32) *pb.VolumeReply {
	reply := &pb.VolumeReply{}
	r.store.Read(func(st *state.State) {
		ofUser := func(volume uint32) (own []state.Account) {
			for _, uid := range users[:min(len(users), maxUsers)] {
				if a := (state.Account{Volume: volume, Scope: state.ScopeUser, ID: uid}); volume == v.ID || st.Limit(a) != (state.Usage{}) {
					own = append(own, a)
				}
			}
			return own
		}
		reply.Volume = info(st, v, export, append(ofUser(v.ID), largestAccounts(st, v.ID)...))
		names, kept := st.TrashUsage(v.ID)
		reply.Volume.TrashNames, reply.Volume.TrashBytes = names, kept.Bytes
		for outer := v; outer.ID != 0; {
			if outer, _ = st.Volume(outer.Parent); !hasQuota(st, outer.ID) {
				continue
			}
			if st.Encloses(export.GetVolume(), outer.ID) {
				reply.Enclosing = append(reply.Enclosing, info(st, outer, export, ofUser(outer.ID)))
			} else {
				hidden := &pb.VolumeInfo{Id: outer.ID, Accounts: []*pb.Account{account(st, state.Account{Volume: outer.ID})}}
				if total := account(st, state.Account{Volume: outer.ID, Scope: state.ScopeTotal}); total.MaxBytes != 0 {
					hidden.Total = total
				}
				reply.Enclosing = append(reply.Enclosing, hidden)
			}
		}
	})
	return reply
}

// List returns a page of the volumes at or below a directory of an export, which may be nil.
func (r *Reporter) List(top proto.InodeID, req *pb.ListVolumesRequest, export *pb.Export) *pb.ListVolumesReply {
	reply := &pb.ListVolumesReply{}
	r.store.Read(func(st *state.State) {
		seen, accounts := 0, 0
		for v := range st.Volumes(req.From) {
			if seen++; seen > store.ScanBatch || len(reply.Volumes) == pageSize || accounts >= pageAccounts {
				reply.Next = v.ID
				return
			}
			if _, below := st.PathBelow(top, v.Root); !below || req.WithQuotas && !hasQuota(st, v.ID) {
				continue
			}
			var users []state.Account
			if req.WithQuotas {
				for _, user := range defaultUsers(st, v.ID, maxListedUsers) {
					users = append(users, state.Account{Volume: v.ID, Scope: state.ScopeUser, ID: user.Id})
				}
			}
			described := info(st, v, export, users)
			reply.Volumes, accounts = append(reply.Volumes, described), accounts+len(described.Accounts)
		}
	})
	return reply
}

// Status lists the quotas that are closest to their limits.
func (r *Reporter) Status() *pb.QuotaStatus {
	status := &pb.QuotaStatus{}
	var all []*pb.QuotaUse
	r.store.Read(func(st *state.State) {
		for a := range st.Quotas() {
			accounts := []*pb.Account{account(st, a)}
			if a.Scope == state.ScopeEveryUser {
				accounts = defaultUsers(st, a.Volume, maxAccounts)
			}
			for _, used := range accounts {
				all = append(all, &pb.QuotaUse{Volume: a.Volume, Account: used})
			}
		}
	})
	for _, use := range all {
		if status.Quotas++; proto.QuotaFill(use.Account) >= proto.QuotaNearLimit {
			status.NearLimit++
		}
	}
	fuller := func(x, y *pb.QuotaUse) int {
		a, b := x.Account, y.Account
		return cmp.Or(cmp.Compare(proto.QuotaFill(b), proto.QuotaFill(a)),
			cmp.Compare(x.Volume, y.Volume), cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.Id, b.Id))
	}
	// Many full users must not hide a full volume.
	slices.SortFunc(all, func(x, y *pb.QuotaUse) int {
		return cmp.Or(cmp.Compare(diagnosis.QuotaSeverity(y.Account), diagnosis.QuotaSeverity(x.Account)), fuller(x, y))
	})
	status.Fullest = all[:min(len(all), maxFullest)]
	slices.SortFunc(status.Fullest, fuller)
	for _, use := range status.Fullest {
		use.Path = printable.Valid(r.Path(use.Volume, nil))
	}
	return status
}

// Path returns the path of a volume's root in the cluster, or "" if the volume has been removed.
// With an export, it starts with the export's path. It must not run inside store.Read.
func (r *Reporter) Path(volume uint32, export *pb.Export) (path string) {
	r.store.Read(func(st *state.State) { path = PathOf(st, volume, export) })
	return path
}

// PathOf is Reporter.Path inside store.Read.
func PathOf(st *state.State, volume uint32, export *pb.Export) string {
	top, prefix := proto.RootInode, ""
	if export.GetVolume() != 0 {
		top, prefix = proto.InodeID(export.Root), printable.Raw(export.Path)
	}
	v, _ := st.Volume(volume)
	if below, ok := st.PathBelow(top, v.Root); ok {
		return cmp.Or(prefix+below, "/")
	}
	return ""
}

// LimitStatFS makes the figures for an inode those of the innermost quota on a whole volume, if there
// is one. It runs inside store.Read.
func LimitStatFS(st *state.State, ino proto.InodeID, reply *pb.StatFSReply) {
	v, _ := st.VolumeOf(ino)
	accounts, _ := st.Limited(state.Payer{Volume: v.ID})
	available := state.Usage{Inodes: reply.FreeInodes, Bytes: reply.FreeBytes}
	for _, a := range slices.Backward(accounts) {
		if !isWhole(a) {
			continue
		}
		limit, used := st.Limit(a), firmUsage(st, a)
		left := room(limit, used)
		if available = least(available, left); limit.Bytes != 0 {
			reply.TotalBytes, reply.FreeBytes = limit.Bytes, left.Bytes
		}
		if limit.Inodes != 0 {
			reply.Inodes, reply.FreeInodes = used.Inodes, left.Inodes
		}
	}
	reply.UnavailableBytes = reply.FreeBytes - available.Bytes
}
