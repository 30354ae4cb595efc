package snapshot

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/google/uuid"
	lru "github.com/hashicorp/golang-lru/v2"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/fence"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	replyWithin = 2 * time.Second // a longer call returns its progress, and is repeated
	maxRequests = 256             // in progress, and as many failed ones are remembered
)

// Leases is the lease table of the term.
type Leases interface {
	FlushWrites(context.Context, state.VolumeSet) error
	PauseWrites(context.Context, state.VolumeSet) (resume func(), err error)
	AwaitMutations(context.Context) error
	RevokeSnapshotDir(ctx context.Context, volume uint32) (release func(), err error)
	RevokeSnapshot(context.Context, proto.SnapshotID) error
}

// Config holds the dependencies of a Service. All are required.
type Config struct {
	Store  *store.Store
	Tasks  *syncx.Group
	Leases Leases
	Fence  *fence.Fence
	// SecureUnfenced keeps the recovery of expired sessions' chunks from changing what a snapshot of
	// the volumes is seen to hold, or fails with Busy.
	SecureUnfenced func(context.Context, state.VolumeSet) error
	// ResolveLosses removes from their files what a power cut has taken, or fails with Busy.
	ResolveLosses func(context.Context) error
	// PathOf names a volume for reports. It must not run inside Store.Read.
	PathOf func(volume uint32) string
	// IsLive reports whether a session exists.
	IsLive func(proto.SessionID) bool
	// CheckQuota refuses a snapshot of a volume that is at its total quota.
	CheckQuota func(ctx context.Context, volume uint32) error
	// MayChange waits until the term may log changes of its own accord.
	MayChange func(context.Context) error
	Log       *slog.Logger
	Ages      func() state.Ages
	Now       func() time.Time
}

// Service takes and deletes snapshots for one term of leadership.
type Service struct {
	cfg     Config
	pausing chan struct{} // held as a lock during steps 2 and 3, and the rest after them
	deleted chan struct{} // wakes the freeing
	rules   rules

	mu       sync.Mutex
	requests map[uuid.UUID]*job // in progress
	failed   *lru.Cache[uuid.UUID, error]
	running  map[uuid.UUID]bool // the snapshots of the attempts in progress
	pins     map[proto.SessionID]proto.SnapshotID
}

// New returns a Service. Free and Schedule must be started.
func New(cfg Config) *Service {
	failed, _ := lru.New[uuid.UUID, error](maxRequests) // fails only for a size below 1
	return &Service{
		cfg: cfg, pausing: make(chan struct{}, 1), deleted: make(chan struct{}, 1),
		requests: map[uuid.UUID]*job{}, failed: failed, running: map[uuid.UUID]bool{},
		pins: map[proto.SessionID]proto.SnapshotID{},
	}
}

// Create starts a snapshot unless this UUID has, and waits a while for it. The work outlasts the call.
func (s *Service) Create(ctx context.Context, volume uint32, name string, id uuid.UUID, session proto.SessionID) (*pb.CreateSnapshotReply, error) {
	c, holder := state.CreateSnapshot{Volume: volume, Name: name, UUID: id}, s.ofTarget(volume, session)
	if holder != 0 {
		c.Rule = state.MirrorRule
	}
	j, err := s.start(c, holder)
	if err != nil {
		return nil, err
	}
	select {
	case <-j.done:
		if j.err != nil {
			return nil, j.err
		}
		return &pb.CreateSnapshotReply{Snapshot: entry(j.taken[0]), Affected: j.affected.files, AffectedCount: j.affected.count}, nil
	case <-ctx.Done():
	case <-time.After(replyWithin):
	}
	return &pb.CreateSnapshotReply{Waiting: *j.waiting.Load()}, nil
}

func (s *Service) start(c state.CreateSnapshot, holder proto.SessionID) (*job, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err, failed := s.failed.Get(c.UUID); failed {
		return nil, err
	}
	if j := s.requests[c.UUID]; j != nil {
		if j.wanted[0] != c {
			return nil, proto.E(proto.Invalid, "", "", "another request has the same UUID")
		}
		return j, nil
	}
	if len(s.requests) >= maxRequests {
		return nil, proto.E(proto.Busy, "", "", "too many snapshots are being taken; try again")
	}
	j := newJob(c)
	j.holder, s.requests[c.UUID] = holder, j
	s.cfg.Tasks.Go(func(ctx context.Context) {
		s.take(ctx, j)
		s.mu.Lock()
		defer s.mu.Unlock()
		if delete(s.requests, c.UUID); j.err != nil {
			s.failed.Add(c.UUID, j.err)
		}
	})
	return j, nil
}

// Delete hides a ready snapshot of a volume, and waits until no client caches it.
func (s *Service) Delete(ctx context.Context, volume uint32, id proto.SnapshotID) error {
	info := s.byID(id)
	if info == nil || info.Volume != volume || info.Phase == state.SnapshotPending {
		return nil
	}
	if err := s.delete(info); err != nil {
		return err
	}
	return s.cfg.Leases.RevokeSnapshot(ctx, id)
}

func (s *Service) delete(info *state.SnapshotInfo) error {
	if info.Phase >= state.SnapshotDeleted {
		return nil
	}
	if err := s.checkUnheld(info.ID); err != nil {
		return err
	}
	if _, err := s.cfg.Store.Propose(&state.DeleteSnapshot{ID: info.ID}); err != nil && proto.KindOf(err) != proto.NotFound {
		return err
	}
	event.Routine(s.cfg.Log, "snapshot deleted", "volume", info.Volume, "name", info.Name, "id", info.ID, "was_ready", info.Phase == state.SnapshotReady)
	syncx.Notify(s.deleted)
	return nil
}

// byID returns nil if the snapshot is gone.
func (s *Service) byID(id proto.SnapshotID) (info *state.SnapshotInfo) {
	s.cfg.Store.Read(func(st *state.State) { info, _ = st.SnapshotByID(id) })
	return info
}

// ready returns the visible snapshots of a volume, oldest first.
func (s *Service) ready(volume uint32) (list []*state.SnapshotInfo) {
	s.cfg.Store.Read(func(st *state.State) {
		for _, info := range st.SnapshotsOf(volume) {
			if info.Phase == state.SnapshotReady {
				list = append(list, info)
			}
		}
	})
	return list
}

// Count returns how many snapshots the cluster shows, and how many it has yet to free.
func (s *Service) Count() (ready, deleting int) {
	var all []*state.SnapshotInfo
	s.cfg.Store.Read(func(st *state.State) { all = st.Snapshots() })
	for _, info := range all {
		if info.Phase == state.SnapshotReady {
			ready++
		} else if info.Phase >= state.SnapshotDeleted {
			deleting++
		}
	}
	return ready, deleting
}

// List describes the snapshots and schedules of a volume.
func (s *Service) List(ctx context.Context, volume uint32, req *pb.ListSnapshotsRequest) (*pb.ListSnapshotsReply, error) {
	reply, began := &pb.ListSnapshotsReply{Schedules: s.schedulesOf(volume)}, s.cfg.Now()
	for _, info := range s.ready(volume) {
		if uint32(info.ID) <= req.After {
			continue
		}
		if reply.More = len(reply.Snapshots) > 0 && s.cfg.Now().Sub(began) > replyWithin; reply.More {
			break
		}
		e := entry(info)
		if req.Space {
			space := state.NewSnapshotSpace(info.ID)
			for done := false; !done; {
				if ctx.Err() != nil {
					return nil, proto.E(proto.Interrupted, "", "", "while measuring the snapshots")
				}
				s.cfg.Store.Read(func(st *state.State) { done = space.Step(st) })
			}
			e.ExclusiveBytes = space.Bytes
		}
		reply.Snapshots = append(reply.Snapshots, e)
	}
	return reply, nil
}

func entry(info *state.SnapshotInfo) *pb.SnapshotEntry {
	return &pb.SnapshotEntry{
		Id: uint32(info.ID), Name: info.Name, UnixNs: timeOf(info).UnixNano(), Uuid: info.UUID.String(), Schedule: info.Rule,
		ShortFiles: cmp.Or(info.Short, &state.ShortFiles{}).Count,
	}
}

func timeOf(info *state.SnapshotInfo) time.Time {
	return time.Unix(info.Time.Sec, int64(info.Time.Nsec))
}
