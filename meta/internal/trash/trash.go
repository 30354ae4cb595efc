package trash

import (
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxTrashPage  = 2 << 20 // bytes of a listing
	trashOverhead = 96      // bytes of an entry there, besides its path
	maxPurge      = 1 << 15 // entries in a request
	maxUntrash    = 1 << 10 // likewise
	maxNeeds      = 1 << 14 // likewise
	maxViews      = 4       // of the state, at a time

	// parallelNames is how many names one request changes at once. They share recalls and syncs.
	parallelNames = 256
)

// Subrequest is a part of a request's work, with its own claim on leases.
type Subrequest interface {
	Header() state.Header
	Cover(proto.InodeID)
	CoverEntries(proto.InodeID)
	Mutate(context.Context, state.Command, coherence.Check) (state.Result, error)
	Fail(kind proto.Kind, detail string) error
	End()
}

// Config holds the dependencies of a Service. All are required.
type Config struct {
	Store *store.Store
	// FindVolume returns the volume that the directory at a path is in.
	FindVolume func(ctx context.Context, r *session.Call, path string) (v state.Volume, isRoot bool, err error)
	// ManageVolume returns the volume whose root is at a path. A plain directory becomes one.
	ManageVolume func(ctx context.Context, r *session.Call, path string) (v state.Volume, made bool, err error)
	// Subrequest begins a Subrequest, which must be ended.
	Subrequest func(of *session.Call, subject string) Subrequest
	// FlushWriteBack waits until the write-back that has been received is applied.
	FlushWriteBack func()
	// AdmitCosts holds room in the quotas until it is released.
	AdmitCosts func(context.Context, *session.Call, func(*state.State) []state.Cost) (release func(), err error)
	// Spare keeps an inode from being reaped until it is released.
	Spare func(context.Context, proto.InodeID) (release func(), err error)
}

// Service serves the RPCs of the trash for one term of leadership.
type Service struct {
	cfg   Config
	views *semaphore.Weighted
}

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg, semaphore.NewWeighted(maxViews)} }

// view returns a view of the state. Callers take turns, because each view keeps the old pages of all
// that changes meanwhile.
func (s *Service) view(ctx context.Context, r *session.Call) (_ *state.Snapshot, release func(), err error) {
	if err := s.views.Acquire(ctx, 1); err != nil {
		return nil, nil, r.Wrap(err)
	}
	snapshot := s.cfg.Store.Snapshot()
	return snapshot, func() { snapshot.Release(); s.views.Release(1) }, nil
}

// Set turns the trash of a volume on or off.
func (s *Service) Set(ctx context.Context, r *session.Call, req *pb.SetTrashRequest) (*pb.SetTrashReply, error) {
	setting, err := s.checkSetting(r, req.Setting)
	if err != nil {
		return nil, err
	}
	if v, isRoot, err := s.cfg.FindVolume(ctx, r, string(req.Path)); err == nil && !isRoot && setting.Keep == 0 {
		var inherited state.TrashSetting
		if s.cfg.Store.Read(func(st *state.State) { inherited, _ = st.TrashSetting(v.ID) }); inherited.Keep == 0 {
			return &pb.SetTrashReply{}, nil // it is off already, so the directory stays plain
		}
	}
	v, made, err := s.cfg.ManageVolume(ctx, r, string(req.Path))
	if err != nil {
		return nil, err
	}
	_, err = s.cfg.Store.Propose(&state.SetTrash{Volume: v.ID, TrashSetting: setting})
	return &pb.SetTrashReply{Made: made}, r.Wrap(err)
}

func (s *Service) checkSetting(r *session.Call, wanted *pb.TrashSetting) (state.TrashSetting, error) {
	setting := state.TrashSetting{Keep: time.Duration(wanted.GetKeepNs()), Max: wanted.GetMaxBytes()}
	if setting.Keep < 0 || setting.Keep > state.MaxTrashKeep {
		return setting, r.Fail(proto.Invalid, "the time to keep files must be between 0 and 3650 days")
	}
	return setting, r.MayManage()
}

// trashQuery selects what a caller can see of a place, and returns the setting there.
func (s *Service) trashQuery(r *session.Call, place *pb.TrashPlace, after uint64) (q state.TrashQuery, setting state.TrashSetting, err error) {
	q = state.TrashQuery{
		Top: proto.InodeID(place.GetTop()), Path: strings.FieldsFunc(string(place.GetPath()), func(r rune) bool { return r == '/' }),
		Cred: r.Cred, Volume: r.Peer.Export.GetVolume(), After: after,
	}
	if slices.Contains(q.Path, "..") || slices.Contains(q.Path, ".") {
		return q, setting, r.Fail(proto.Invalid, `the path must not contain "." or ".."`)
	}
	s.cfg.FlushWriteBack() // removals in directories that the caller has not looked up
	var kind proto.Kind
	s.cfg.Store.Read(func(st *state.State) {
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

// List returns a page of entries.
func (s *Service) List(ctx context.Context, r *session.Call, req *pb.ListTrashRequest) (*pb.ListTrashReply, error) {
	q, setting, err := s.trashQuery(r, req.Place, req.After)
	if err != nil {
		return nil, err
	}
	reply := &pb.ListTrashReply{Setting: &pb.TrashSetting{KeepNs: int64(setting.Keep), MaxBytes: setting.Max}}
	s.cfg.Store.Read(func(st *state.State) { reply.FeatureLevel = uint32(st.FeatureLevel()) })
	snapshot, release, err := s.view(ctx, r)
	if err != nil {
		return nil, err
	}
	defer release()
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

// Purge drops a page of entries.
func (s *Service) Purge(ctx context.Context, r *session.Call, req *pb.PurgeTrashRequest) (*pb.PurgeTrashReply, error) {
	if err := r.MayManage(); err != nil {
		return nil, err
	}
	return s.purge(ctx, r, req, func(state.TrashEntry) bool { return true })
}

// purge drops the selected entries. It goes from old to new, so a directory outlasts its entries,
// whose paths lead through it. The directory stays if some of them do.
func (s *Service) purge(ctx context.Context, r *session.Call, req *pb.PurgeTrashRequest, selects func(state.TrashEntry) bool) (*pb.PurgeTrashReply, error) {
	q, _, err := s.trashQuery(r, req.Place, req.After)
	if err != nil {
		return nil, err
	}
	q.Except = inodeSet(req.ReadOnly)
	reply := &pb.PurgeTrashReply{}
	var ids []state.TrashID
	snapshot, release, err := s.view(ctx, r)
	if err != nil {
		return nil, err
	}
	for e := range snapshot.Trash(q) {
		if e.Depth < 0 || !selects(e) {
			continue
		}
		if ids = append(ids, e.TrashID); len(ids) == maxPurge {
			reply.Next = e.Sequence
			break
		}
	}
	release()
	for batch := range slices.Chunk(ids, state.MaxTrashBatch) {
		s.cfg.Store.Read(func(st *state.State) { batch = st.DroppableTrash(batch) })
		if _, err := s.cfg.Store.Propose(&state.DropTrash{Entries: batch}); err != nil {
			return nil, r.Wrap(err)
		}
		reply.Purged += uint64(len(batch))
	}
	return reply, nil
}

// Untrash gives names to entries.
func (s *Service) Untrash(ctx context.Context, r *session.Call, req *pb.UntrashRequest) (*pb.UntrashReply, error) {
	if len(req.Items) > maxUntrash || len(req.Needs) > maxNeeds {
		return nil, r.Fail(proto.TooLarge, "")
	}
	if err := s.checkNeeds(ctx, r, req.Needs); err != nil {
		return nil, err
	}
	errs := make([]error, len(req.Items))
	syncx.Each(req.Items, parallelNames, func(i int, item *pb.UntrashItem) { errs[i] = s.untrashOne(ctx, r, item) })
	reply := &pb.UntrashReply{}
	for _, err := range errs {
		switch {
		case err == nil:
			reply.Failures = append(reply.Failures, &pb.Failure{})
		case wire.IsTransient(err):
			return nil, err
		default:
			reply.Failures = append(reply.Failures, proto.ToFailure(err))
		}
	}
	return reply, nil
}

// checkNeeds fails unless the quotas have room for a whole restore.
func (s *Service) checkNeeds(ctx context.Context, r *session.Call, needs []*pb.UntrashNeed) error {
	if len(needs) == 0 {
		return nil
	}
	release, err := s.cfg.AdmitCosts(ctx, r, func(st *state.State) (costs []state.Cost) {
		for _, need := range needs {
			dir, id := proto.InodeID(need.Directory), state.TrashID{Inode: proto.InodeID(need.Inode), Sequence: need.Sequence}
			if v, ok := st.VolumeOf(dir); ok && id.Inode == 0 {
				payer := state.Payer{Volume: v.ID, UID: need.Uid, GID: need.Gid}
				costs = append(costs, state.Cost{Payer: payer, Usage: state.Usage{Inodes: need.Inodes, Bytes: need.Bytes}, Retained: true})
			} else if ok && st.MayUseTrash(id, r.Cred, r.Peer.Export.GetVolume()) {
				costs = append(costs, st.TrashCost(id, dir))
			}
		}
		return costs
	})
	release()
	return err
}

func untrashOf(header state.Header, item *pb.UntrashItem) *state.Untrash {
	return &state.Untrash{
		Header: header, Entry: state.TrashID{Inode: proto.InodeID(item.Inode), Sequence: item.Sequence},
		Parent: proto.InodeID(item.Parent), Name: item.Name, Refill: item.Refill,
	}
}

func (s *Service) untrashOne(ctx context.Context, caller *session.Call, item *pb.UntrashItem) error {
	r := s.cfg.Subrequest(caller, wire.EntryName(item.Parent, item.Name))
	defer r.End()
	c := untrashOf(r.Header(), item)
	release, err := s.cfg.Spare(ctx, c.Entry.Inode)
	if err != nil {
		return r.Fail(proto.Interrupted, "")
	}
	defer release()
	var repeated bool
	var refusal proto.Kind
	var reason string
	_, err = r.Mutate(ctx, c, func(st *state.State) proto.Kind {
		if _, kind := st.Attr(c.Parent); kind != proto.OK {
			return kind
		}
		r.CoverEntries(c.Parent)
		if !st.MayUseTrash(c.Entry, caller.Cred, caller.Peer.Export.GetVolume()) {
			now, kind := st.Lookup(c.Parent, c.Name, caller.Cred)
			repeated = kind == proto.OK && now.Inode == c.Entry.Inode
			return proto.NotFound
		}
		r.Cover(c.Entry.Inode)
		refusal, reason = c.Admit(st)
		return refusal
	})
	if reason != "" && proto.KindOf(err) == refusal {
		return r.Fail(refusal, reason)
	}
	if repeated && proto.KindOf(err) == proto.NotFound {
		return nil
	}
	return err
}
