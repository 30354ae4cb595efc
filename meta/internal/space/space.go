package space

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	restFactor = 4 // the pause after a survey, in multiples of its duration
	// statusFactor replaces it for the status, which monitors poll.
	statusFactor = 50

	reportWait, statusWait       = 2 * time.Second, 200 * time.Millisecond
	reportVolumes, statusVolumes = 1000, 25
)

// Config holds the dependencies of a Reporter. All are required.
type Config struct {
	Store *store.Store
	Tasks *syncx.Group
	Now   func() time.Time
	Disks func() *pb.DiskSpace
	// PathOf names a volume for a caller with an export, which may be nil.
	PathOf func(st *state.State, volume uint32, export *pb.Export) string
}

// Reporter reports on space for one term of leadership.
type Reporter struct {
	cfg Config

	mu      sync.Mutex
	last    *survey // the newest that has ended; nil: none
	next    *survey // has not frozen the state yet; nil: nobody has asked
	running bool
}

type survey struct {
	done         chan struct{} // closed when the fields below are set
	began, ended time.Time
	volumes      map[uint32]*state.Space
}

func (s *survey) restsUntil(factor time.Duration) time.Time {
	return s.ended.Add(factor * s.ended.Sub(s.began))
}

// New returns a Reporter.
func New(cfg Config) *Reporter { return &Reporter{cfg: cfg} }

// Report describes the volume that a directory is in, and those below the directory. If a new survey
// takes too long, it uses the last.
func (r *Reporter) Report(ctx context.Context, dir proto.InodeID, export *pb.Export) (*pb.SpaceReport, error) {
	s := r.await(ctx, reportWait)
	if s == nil {
		return nil, proto.E(proto.Unavailable, "", "", "the master is still counting; try again")
	}
	return r.describe(s, dir, export, reportVolumes), nil
}

// Status is a short report on the cluster. It returns nil while the first survey runs.
func (r *Reporter) Status() *pb.SpaceReport {
	r.mu.Lock()
	s := r.last
	r.mu.Unlock()
	if s == nil || !r.cfg.Now().Before(s.restsUntil(statusFactor)) {
		s = r.await(r.cfg.Tasks.Context(), statusWait)
	}
	if s == nil {
		return nil
	}
	return r.describe(s, proto.RootInode, nil, statusVolumes)
}

// await asks for a survey of a state that is no older than the call, and returns the newest one.
func (r *Reporter) await(ctx context.Context, limit time.Duration) *survey {
	r.mu.Lock()
	if r.next == nil {
		r.next = &survey{done: make(chan struct{})}
	}
	wanted, idle := r.next, !r.running
	r.running = true
	if r.mu.Unlock(); idle {
		r.cfg.Tasks.Go(r.run)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	select {
	case <-wanted.done:
	case <-ctx.Done():
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.last
}

// run surveys until nobody has asked for more.
func (r *Reporter) run(ctx context.Context) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for r.next != nil && ctx.Err() == nil {
		last := r.last
		if r.mu.Unlock(); last != nil {
			_ = syncx.Sleep(ctx, last.restsUntil(restFactor).Sub(r.cfg.Now())) // the survey notices the end too
		}
		r.mu.Lock()
		s := r.next
		r.next = nil
		r.mu.Unlock()
		s.began = r.cfg.Now()
		frozen := r.cfg.Store.Snapshot()
		s.volumes = frozen.Survey(ctx, nil)
		frozen.Release()
		s.ended = r.cfg.Now()
		if r.mu.Lock(); ctx.Err() == nil {
			r.last = s
		}
		close(s.done)
	}
	r.running = false
}

func (r *Reporter) describe(s *survey, dir proto.InodeID, export *pb.Export, most int) *pb.SpaceReport {
	report := &pb.SpaceReport{AgeMs: uint64(max(0, r.cfg.Now().Sub(s.began).Milliseconds()))}
	largest := slices.SortedFunc(maps.Keys(s.volumes), func(a, b uint32) int {
		return cmp.Or(cmp.Compare(s.volumes[b].Stored, s.volumes[a].Stored), cmp.Compare(a, b))
	})
	row := func(st *state.State, v state.Volume) *pb.VolumeSpace {
		space := cmp.Or(s.volumes[v.ID], &state.Space{})
		return &pb.VolumeSpace{
			Id: v.ID, Parent: v.Parent, Path: []byte(r.cfg.PathOf(st, v.ID, export)),
			FileBytes: space.Bytes[state.ByFiles], SnapshotBytes: space.Bytes[state.BySnapshots],
			TrashBytes: space.Bytes[state.ByTrash], DeletingBytes: space.Bytes[state.ByDeleting],
			TrashInSnapshotsBytes: space.TrashInSnapshots, StoredBytes: space.Stored,
		}
	}
	r.cfg.Store.Read(func(st *state.State) {
		if v, ok := st.VolumeOf(dir); ok {
			report.All = row(st, v)
		}
	})
	if report.All == nil { // the directory has just been removed
		report.All = &pb.VolumeSpace{}
		return report
	}
	for batch := range slices.Chunk(largest, store.ScanBatch) {
		r.cfg.Store.Read(func(st *state.State) {
			for _, id := range batch {
				v, _ := st.Volume(id)
				if _, below := st.PathBelow(dir, v.Root); !below || id == report.All.Id {
					continue
				}
				if len(report.Volumes) < most {
					report.Volumes = append(report.Volumes, row(st, v))
				} else {
					report.More++
				}
			}
		})
	}
	if report.All.Id == 0 {
		report.Disks = r.cfg.Disks()
	}
	return report
}
