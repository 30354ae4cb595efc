package quota

import (
	"cmp"
	"slices"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	pageSize    = 512     // volumes in one reply
	maxAccounts = 1000    // without a quota, in the description of one volume
	maxFullest  = 100     // quotas in the status
	maxNames    = 1 << 16 // remembered names of directories
)

// Reporter describes volumes and quotas. It is safe for concurrent use.
type Reporter struct {
	store *store.Store
	names *lru.Cache[proto.InodeID, string] // of directories; hints, which are checked before use
}

// NewReporter returns a Reporter.
func NewReporter(st *store.Store) *Reporter {
	names, _ := lru.New[proto.InodeID, string](maxNames) // fails only for a size below 1
	return &Reporter{st, names}
}

func account(st *state.State, a state.Account) *pb.Account {
	used, limit := st.Usage(a), st.Limit(a)
	return &pb.Account{
		Scope: pb.QuotaScope(a.Scope), Id: a.ID,
		Bytes: used.Bytes, Inodes: used.Inodes, MaxBytes: limit.Bytes, MaxInodes: limit.Inodes,
	}
}

// info describes a volume with its quotas and some further accounts, but without its path.
func info(st *state.State, v state.Volume, further []state.Account) *pb.VolumeInfo {
	tree := st.Tree(v.ID)
	out := &pb.VolumeInfo{
		Id: v.ID, Parent: v.Parent,
		Files: tree.Files, Directories: tree.Directories, Bytes: tree.Bytes, ApparentBytes: tree.ApparentBytes,
	}
	accounts := slices.AppendSeq(append(further, state.Account{Volume: v.ID}), st.QuotasOf(v.ID))
	slices.SortFunc(accounts, state.Account.Compare)
	for _, a := range slices.Compact(accounts) {
		out.Accounts = append(out.Accounts, account(st, a))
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

// Describe reports on a volume for a caller with an export, which may be nil.
func (r *Reporter) Describe(v state.Volume, export *pb.Export) *pb.VolumeReply {
	reply := &pb.VolumeReply{}
	var visible []*pb.VolumeInfo
	r.store.Read(func(st *state.State) {
		reply.Volume = info(st, v, largestAccounts(st, v.ID))
		names, kept := st.TrashUsage(v.ID)
		reply.Volume.TrashNames, reply.Volume.TrashBytes = names, kept.Bytes
		visible = append(visible, reply.Volume)
		for outer := v; outer.ID != 0; {
			if outer, _ = st.Volume(outer.Parent); !hasQuota(st, outer.ID) {
				continue
			}
			if st.Encloses(export.GetVolume(), outer.ID) {
				visible = append(visible, info(st, outer, nil))
				reply.Enclosing = append(reply.Enclosing, visible[len(visible)-1])
			} else {
				whole := account(st, state.Account{Volume: outer.ID})
				reply.Enclosing = append(reply.Enclosing, &pb.VolumeInfo{Id: outer.ID, Accounts: []*pb.Account{whole}})
			}
		}
	})
	r.addPaths(visible, export)
	return reply
}

// List returns a page of the volumes at or below a directory of an export, which may be nil.
func (r *Reporter) List(top proto.InodeID, req *pb.ListVolumesRequest, export *pb.Export) *pb.ListVolumesReply {
	reply := &pb.ListVolumesReply{}
	r.store.Read(func(st *state.State) {
		seen := 0
		for v := range st.Volumes(req.From) {
			if seen++; seen > store.ScanBatch || len(reply.Volumes) == pageSize {
				reply.Next = v.ID
				return
			}
			if (!req.WithQuotas || hasQuota(st, v.ID)) && ancestry(st, v.Root, top) != nil {
				reply.Volumes = append(reply.Volumes, info(st, v, nil))
			}
		}
	})
	r.addPaths(reply.Volumes, export)
	return reply
}

// Status lists the quotas that are closest to their limits.
func (r *Reporter) Status() *pb.QuotaStatus {
	status := &pb.QuotaStatus{}
	var all []*pb.QuotaUse
	r.store.Read(func(st *state.State) {
		for a := range st.Quotas() {
			all = append(all, &pb.QuotaUse{Volume: a.Volume, Account: account(st, a)})
		}
	})
	for _, use := range all {
		if status.Quotas++; proto.QuotaFill(use.Account) >= proto.QuotaNearLimit {
			status.NearLimit++
		}
	}
	slices.SortFunc(all, func(x, y *pb.QuotaUse) int {
		a, b := x.Account, y.Account
		return cmp.Or(cmp.Compare(proto.QuotaFill(b), proto.QuotaFill(a)),
			cmp.Compare(x.Volume, y.Volume), cmp.Compare(a.Scope, b.Scope), cmp.Compare(a.Id, b.Id))
	})
	status.Fullest = all[:min(len(all), maxFullest)]
	for _, use := range status.Fullest {
		use.Path = strings.ToValidUTF8(r.Path(use.Volume, nil), "\uFFFD") // as protobuf requires
	}
	return status
}

func (r *Reporter) addPaths(volumes []*pb.VolumeInfo, export *pb.Export) {
	for _, v := range volumes {
		v.Path = []byte(r.Path(v.Id, export))
	}
}

// Path returns the path of a volume's root in the cluster, or "" if the volume is moved or removed
// meanwhile. With an export, it starts with the export's path. It must not run inside store.Read.
func (r *Reporter) Path(volume uint32, export *pb.Export) string {
	top, prefix := proto.RootInode, ""
	if export.GetVolume() != 0 {
		top, prefix = proto.InodeID(export.Root), export.Path
	}
	var dirs []proto.InodeID
	r.store.Read(func(st *state.State) {
		v, _ := st.Volume(volume)
		dirs = ancestry(st, v.Root, top)
	})
	if dirs == nil {
		return ""
	}
	names := []string{prefix}
	for i := len(dirs) - 2; i >= 0; i-- {
		name := r.name(dirs[i+1], dirs[i])
		if name == "" {
			return ""
		}
		names = append(names, name)
	}
	return cmp.Or(strings.Join(names, "/"), "/")
}

// ancestry returns the directories from dir up to top, or nil if dir is not at or below top.
func ancestry(st *state.State, dir, top proto.InodeID) []proto.InodeID {
	dirs := []proto.InodeID{dir}
	for dir != top {
		parent, kind := st.Parent(dir)
		if kind != proto.OK || parent == dir {
			return nil
		}
		dir, dirs = parent, append(dirs, parent)
	}
	return dirs
}

// name finds a directory's entry in its parent. That takes a scan, which also notes the names of the
// volumes that it passes, so that a list of siblings scans their parent once.
func (r *Reporter) name(parent, dir proto.InodeID) (name string) {
	if hint, ok := r.names.Get(dir); ok {
		var attr state.Attr
		if r.store.Read(func(st *state.State) { attr, _ = st.Lookup(parent, []byte(hint), state.Cred{}) }); attr.Inode == dir {
			return hint
		}
	}
	for cookie, more := uint64(0), true; more; {
		count := 0
		r.store.Read(func(st *state.State) {
			st.ReadDir(parent, cookie, func(e state.DirEntry) bool {
				if e.Inode == dir {
					name = string(e.Name)
				}
				if e.Inode == dir || st.IsVolumeRoot(e.Inode) {
					r.names.Add(e.Inode, string(e.Name))
				}
				cookie = e.Cookie
				count++
				return count < store.ScanBatch
			})
		})
		more = name == "" && count == store.ScanBatch
	}
	return name
}

// LimitStatFS makes the figures for an inode those of the innermost quota on a whole volume, if there
// is one. It runs inside store.Read.
func LimitStatFS(st *state.State, ino proto.InodeID, reply *pb.StatFSReply) {
	v, _ := st.VolumeOf(ino)
	accounts, _ := st.Limited(state.Payer{Volume: v.ID})
	available := state.Usage{Inodes: reply.FreeInodes, Bytes: reply.FreeBytes}
	for _, a := range slices.Backward(accounts) {
		if a.Scope != state.ScopeVolume {
			continue
		}
		limit, used := st.Limit(a), st.Usage(a)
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
