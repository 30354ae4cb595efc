package meta

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxTrashPage  = 2 << 20 // bytes of a listing
	trashOverhead = 96      // bytes of an entry there, besides its path
	maxPurge      = 1 << 15 // entries in a request
	maxUntrash    = 1 << 10 // likewise
	maxNeeds      = 1 << 14 // likewise

	// parallelNames is how many names one request changes at once. They share recalls and syncs.
	parallelNames = 256
)

func (t *term) setTrash(ctx context.Context, r *request, req *pb.SetTrashRequest) (*pb.SetTrashReply, error) {
	setting := state.TrashSetting{Keep: time.Duration(req.Setting.GetKeepNs()), Max: req.Setting.GetMaxBytes()}
	if setting.Keep < 0 || setting.Keep > state.MaxTrashKeep {
		return nil, r.Fail(proto.Invalid, "the time to keep files must be between 0 and 3650 days")
	}
	if err := t.mayManage(r); err != nil {
		return nil, err
	}
	if v, isRoot, err := t.findVolume(ctx, r, string(req.Path)); err == nil && !isRoot && setting.Keep == 0 {
		var inherited state.TrashSetting
		if t.store.Read(func(st *state.State) { inherited, _ = st.TrashSetting(v.ID) }); inherited.Keep == 0 {
			return &pb.SetTrashReply{}, nil // it is off already, so the directory stays plain
		}
	}
	v, made, err := t.manageVolume(ctx, r, string(req.Path))
	if err != nil {
		return nil, err
	}
	_, err = t.store.Propose(&state.SetTrash{Volume: v.ID, TrashSetting: setting})
	return &pb.SetTrashReply{Made: made}, r.Wrap(err)
}

// trashQuery selects what a caller can see of a place, and returns the setting there.
func (t *term) trashQuery(r *request, place *pb.TrashPlace, after uint64) (q state.TrashQuery, setting state.TrashSetting, err error) {
	q = state.TrashQuery{
		Top: proto.InodeID(place.GetTop()), Path: strings.FieldsFunc(string(place.GetPath()), func(r rune) bool { return r == '/' }),
		Cred: r.Cred, Volume: r.Peer.Export.GetVolume(), After: after,
	}
	if slices.Contains(q.Path, "..") || slices.Contains(q.Path, ".") {
		return q, setting, r.Fail(proto.Invalid, `the path must not contain "." or ".."`)
	}
	t.writeback.Flush() // removals in directories that the caller has not looked up
	var kind proto.Kind
	t.store.Read(func(st *state.State) {
		var at state.Attr
		at, kind = st.Attr(q.Top)
		for _, name := range q.Path {
			next, found := st.Lookup(at.Inode, []byte(name), r.Cred)
			if found != proto.OK {
				break
			}
			at = next
		}
		setting, _ = st.TrashSetting(at.Volume)
	})
	return q, setting, r.Fail(kind, "")
}

func unixNanos(t state.Time) int64 { return time.Unix(t.Sec, int64(t.Nsec)).UnixNano() }

func (t *term) listTrash(_ context.Context, r *request, req *pb.ListTrashRequest) (*pb.ListTrashReply, error) {
	q, setting, err := t.trashQuery(r, req.Place, req.After)
	if err != nil {
		return nil, err
	}
	reply := &pb.ListTrashReply{Setting: &pb.TrashSetting{KeepNs: int64(setting.Keep), MaxBytes: setting.Max}}
	t.store.Read(func(st *state.State) { reply.FeatureLevel = uint32(st.FeatureLevel()) })
	snapshot := t.store.Snapshot()
	defer snapshot.Release()
	if req.Gaps {
		reply.Gaps, reply.Next = listTrashGaps(snapshot, q)
		return reply, nil
	}
	size := 0
	for e := range snapshot.Trash(q) {
		reply.Entries = append(reply.Entries, &pb.TrashEntry{
			Inode: uint64(e.Inode), Sequence: e.Sequence, Parent: uint64(e.Parent), ParentRemoved: e.ParentRemoved,
			Path: []byte(e.Path), Depth: int32(e.Depth), RemovedNs: unixNanos(e.Removed), RemovedBy: e.RemovedBy,
			Replaced: e.Replaced, Taken: e.Taken, Mode: e.Mode, Uid: e.UID, Gid: e.GID, Size: e.Size, BtimeNs: unixNanos(e.Born),
			MtimeNs: unixNanos(e.Modified), Kept: e.Kept.Inodes > 0, KeptBytes: e.Kept.Bytes, Stranded: e.Stranded,
		})
		if size += len(e.Path) + trashOverhead; size >= maxTrashPage {
			reply.Next = e.Sequence
			break
		}
	}
	return reply, nil
}

// listTrashGaps returns a page, which ends between two directories.
func listTrashGaps(snapshot *state.Snapshot, q state.TrashQuery) (gaps []*pb.TrashGap, next uint64) {
	size, last := 0, proto.InodeID(0)
	snapshot.TrashGaps(q, func(g state.TrashGap) bool {
		if size >= maxTrashPage && g.Directory != last {
			next = uint64(last.Slot())
			return false
		}
		size, last = size+len(g.Path)+trashOverhead, g.Directory
		gaps = append(gaps, &pb.TrashGap{
			Directory: uint64(g.Directory), DirectoryRemoved: g.DirectoryRemoved, Path: []byte(g.Path), Forbidden: g.Forbidden,
			Names: g.Names, BtimeNs: unixNanos(g.Born), RemovedNs: unixNanos(g.Removed),
			FirstBtimeNs: unixNanos(g.FirstBorn), LastRemovedNs: unixNanos(g.LastRemoved),
		})
		return true
	})
	return gaps, next
}

// purgeTrash goes from old to new, so a directory outlasts its entries, whose paths lead through it.
// It stays if the caller has no right to some of them.
func (t *term) purgeTrash(_ context.Context, r *request, req *pb.PurgeTrashRequest) (*pb.PurgeTrashReply, error) {
	if err := t.mayManage(r); err != nil {
		return nil, err
	}
	q, _, err := t.trashQuery(r, req.Place, req.After)
	if err != nil {
		return nil, err
	}
	reply := &pb.PurgeTrashReply{}
	var ids []state.TrashID
	snapshot := t.store.Snapshot()
	for e := range snapshot.Trash(q) {
		if e.Depth < 0 {
			continue
		}
		if ids = append(ids, e.TrashID); len(ids) == maxPurge {
			reply.Next = e.Sequence
			break
		}
	}
	snapshot.Release()
	for batch := range slices.Chunk(ids, state.MaxTrashBatch) {
		t.store.Read(func(st *state.State) { batch = st.DroppableTrash(batch) })
		if _, err := t.store.Propose(&state.DropTrash{Entries: batch}); err != nil {
			return nil, r.Wrap(err)
		}
		reply.Purged += uint64(len(batch))
	}
	return reply, nil
}

func (t *term) untrash(ctx context.Context, r *request, req *pb.UntrashRequest) (*pb.UntrashReply, error) {
	if len(req.Items) > maxUntrash || len(req.Needs) > maxNeeds {
		return nil, r.Fail(proto.TooLarge, "")
	}
	if err := t.checkNeeds(ctx, r, req.Needs); err != nil {
		return nil, err
	}
	errs := make([]error, len(req.Items))
	syncx.Each(req.Items, parallelNames, func(i int, item *pb.UntrashItem) { errs[i] = t.untrashOne(ctx, r, item) })
	reply := &pb.UntrashReply{}
	for _, err := range errs {
		switch {
		case err == nil:
			reply.Failures = append(reply.Failures, &pb.Failure{})
		case isTransient(err):
			return nil, err
		default:
			reply.Failures = append(reply.Failures, proto.ToFailure(err))
		}
	}
	return reply, nil
}

// checkNeeds fails unless the quotas have room for a whole restore.
func (t *term) checkNeeds(ctx context.Context, r *request, needs []*pb.UntrashNeed) error {
	if len(needs) == 0 {
		return nil
	}
	release, err := t.namespaceService.requests.quotas.Admit(ctx, &r.Call, func(st *state.State) (costs []state.Cost) {
		for _, need := range needs {
			dir, id := proto.InodeID(need.Directory), state.TrashID{Inode: proto.InodeID(need.Inode), Sequence: need.Sequence}
			if v, ok := st.VolumeOf(dir); ok && id.Inode == 0 {
				payer := state.Payer{Volume: v.ID, UID: need.Uid, GID: need.Gid}
				costs = append(costs, state.Cost{Payer: payer, Usage: state.Usage{Inodes: need.Inodes, Bytes: need.Bytes}})
			} else if ok && st.MayUseTrash(id, r.Cred, r.Peer.Export.GetVolume()) {
				costs = append(costs, st.TrashCost(id, dir))
			}
		}
		return costs
	})
	release()
	return err
}

func (t *term) untrashOne(ctx context.Context, caller *request, item *pb.UntrashItem) error {
	r := t.subrequest(caller, wire.EntryName(item.Parent, item.Name))
	defer r.end()
	requests := t.namespaceService.requests
	c := &state.Untrash{
		Header: requests.header(r), Entry: state.TrashID{Inode: proto.InodeID(item.Inode), Sequence: item.Sequence},
		Parent: proto.InodeID(item.Parent), Name: item.Name, Refill: item.Refill,
	}
	release, err := t.reaper.Spare(ctx, c.Entry.Inode)
	if err != nil {
		return r.Fail(proto.Interrupted, "")
	}
	defer release()
	var repeated bool
	_, err = requests.mutate(ctx, r, c, func(st *state.State) proto.Kind {
		if _, kind := st.Attr(c.Parent); kind != proto.OK {
			return kind
		}
		r.CoverEntries(c.Parent)
		if !st.MayUseTrash(c.Entry, r.Cred, r.Peer.Export.GetVolume()) {
			now, kind := st.Lookup(c.Parent, c.Name, r.Cred)
			repeated = kind == proto.OK && now.Inode == c.Entry.Inode
			return proto.NotFound
		}
		r.Cover(c.Entry.Inode)
		return st.CheckUntrash(c)
	})
	if repeated && proto.KindOf(err) == proto.NotFound {
		return nil
	}
	return err
}

// subrequest begins a part of a request's work, with a claim of its own. It is outside the caller's
// session, so that session's leases are recalled like any others. It must be ended.
func (t *term) subrequest(of *request, subject string) *request {
	r := &request{Call: *sessionless(of)}
	r.Subject, r.Peer = subject, of.Peer
	r.Claim = t.leases.NewClaim(&r.Call)
	return r
}

// isTransient reports whether the failure of a subrequest says nothing about its subject.
func isTransient(err error) bool {
	kind := proto.KindOf(err)
	return kind == proto.Unavailable || kind == proto.Interrupted || kind == proto.Timeout
}
