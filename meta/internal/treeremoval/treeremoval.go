package treeremoval

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/coherence"
	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Limits of one step.
const (
	removeStepNames = 1 << 15 // visited
	removeStepTime  = time.Second

	// parallelNames is how many names a step removes at once. They share recalls and syncs.
	parallelNames = 256
)

// Subrequest is a part of a request's work, with its own claim on leases.
type Subrequest interface {
	Header() state.Header
	Cover(proto.InodeID)
	CheckRemove(st *state.State, parent proto.InodeID, name []byte) proto.Kind
	AdmitRead(context.Context, coherence.Check) error
	Mutate(context.Context, state.Command, coherence.Check) (state.Result, error)
	End()
}

// Config holds the dependencies of a Service. All are required.
type Config struct {
	Store *store.Store
	// Subrequest begins a Subrequest, which must be ended.
	Subrequest func(of *session.Call, subject string) Subrequest
}

// Service removes trees for one term of leadership.
type Service struct{ cfg Config }

// New returns a Service.
func New(cfg Config) *Service { return &Service{cfg} }

// Step removes a part of a tree, or all of it.
func (s *Service) Step(ctx context.Context, r *session.Call, req *pb.RemoveTreeRequest) (*pb.RemoveTreeReply, error) {
	parent, root := proto.InodeID(req.Parent), state.DirEntry{Name: req.Name, Inode: proto.InodeID(req.Inode), Type: posix.TypeDir}
	if name := string(req.Name); name == "." || name == ".." {
		return nil, r.Fail(proto.Invalid, `refusing a path that ends in "." or ".."`)
	}
	if root.Inode.InSnapshot() {
		return nil, r.Fail(proto.ReadOnly, "snapshots cannot change; 'distrifs snapshot delete' removes one")
	}
	gone := func() (gone, denied bool) {
		s.cfg.Store.Read(func(st *state.State) {
			attr, kind := st.Lookup(parent, req.Name, r.Cred)
			denied = kind == proto.Access
			gone = !denied && attr.Inode != root.Inode
		})
		return gone, denied
	}
	if gone, denied := gone(); gone || denied {
		return &pb.RemoveTreeReply{Gone: gone}, nil
	}
	if err := s.mayRemoveTree(r, root.Inode, req.Volume); err != nil {
		return nil, err
	}
	w := &removal{Service: s, caller: r, endSettings: req.Volume, until: time.Now().Add(removeStepTime), workers: make(chan struct{}, parallelNames)}
	w.remove(ctx, parent, root)
	if err := w.failure.Load(); err != nil {
		return nil, *err
	}
	reply := &pb.RemoveTreeReply{Removed: w.removed.Load()}
	reply.Gone, _ = gone()
	return reply, nil
}

// MayRemoveVolume returns the refusal that a Step for the root of a volume would meet.
func (s *Service) MayRemoveVolume(r *session.Call, root proto.InodeID) error {
	return s.mayRemoveTree(r, root, true)
}

// mayRemoveTree refuses a tree with snapshots, which could only be emptied.
func (s *Service) mayRemoveTree(r *session.Call, root proto.InodeID, volume bool) (err error) {
	if volume {
		if err := r.Peer.MayManage(r.Op, r.Subject); err != nil {
			return err
		}
	}
	s.cfg.Store.Read(func(st *state.State) {
		snapshots, inside := 0, map[uint32]bool{}
		for _, info := range st.Snapshots() {
			if _, known := inside[info.Volume]; !known {
				v, _ := st.Volume(info.Volume)
				inside[info.Volume] = isAtOrBelow(st, v.Root, root)
			}
			if info.Phase <= state.SnapshotReady && inside[info.Volume] {
				snapshots++
			}
		}
		hasTarget := slices.ContainsFunc(st.Mirrors(), func(m state.Mirror) bool {
			v, _ := st.Volume(m.Volume)
			return m.Role.ReadOnly() && isAtOrBelow(st, v.Root, root)
		})
		switch {
		case volume && !st.IsVolumeRoot(root):
			err = r.Fail(proto.Invalid, "it is not a volume; 'distrifs rm -r' removes a plain directory")
		case hasTarget:
			err = r.Fail(proto.ReadOnly, "it is or contains the target of a mirror")
		case snapshots > 0:
			err = r.Fail(proto.Busy, fmt.Sprintf("delete its snapshots first, and those of the volumes in it (%d in all)", snapshots))
		}
	})
	return err
}

func isAtOrBelow(st *state.State, dir, top proto.InodeID) bool {
	for dir != top {
		parent, kind := st.Parent(dir)
		if kind != proto.OK || parent == dir {
			return false
		}
		dir = parent
	}
	return true
}

// removal is one step. Each name is an ordinary unlink, with its checks and recalls.
type removal struct {
	*Service
	caller      *session.Call
	endSettings bool
	until       time.Time
	workers     chan struct{}

	visited, removed atomic.Uint64
	failure          atomic.Pointer[error] // a transient one
}

func (w *removal) over() bool {
	return w.failure.Load() != nil || w.visited.Load() >= removeStepNames || w.removed.Load() > 0 && time.Now().After(w.until)
}

// note ignores a refusal: the caller finds out about what is left.
func (w *removal) note(err error) {
	if err != nil && wire.IsTransient(err) {
		w.failure.CompareAndSwap(nil, &err)
	}
}

func (w *removal) remove(ctx context.Context, dir proto.InodeID, e state.DirEntry) {
	w.visited.Add(1)
	if e.Type == posix.TypeDir {
		w.empty(ctx, e.Inode)
	}
	r := w.cfg.Subrequest(w.caller, wire.EntryName(uint64(dir), e.Name))
	defer r.End()
	c := &state.Unlink{Header: r.Header(), Parent: dir, Name: e.Name, Dir: e.Type == posix.TypeDir}
	_, err := r.Mutate(ctx, c, func(st *state.State) proto.Kind {
		kind := r.CheckRemove(st, dir, e.Name)
		switch now, _ := st.Lookup(dir, e.Name, w.caller.Cred); {
		case kind != proto.OK:
			return kind
		case now.Inode != e.Inode:
			return proto.NotFound
		case c.Dir && now.Size > 0:
			return proto.NotEmpty
		case !w.endSettings && state.EndsSettings(st, c):
			return proto.Busy
		}
		return proto.OK
	})
	if w.note(err); err == nil {
		w.removed.Add(1)
	}
}

// empty removes the entries of a directory, on other goroutines while there are any to spare.
func (w *removal) empty(ctx context.Context, dir proto.InodeID) {
	var running sync.WaitGroup
	defer running.Wait()
	for page := w.list(ctx, dir, 0); len(page) > 0; page = w.list(ctx, dir, page[len(page)-1].Cookie) {
		for _, e := range page {
			if w.note(ctx.Err()); w.over() {
				return
			}
			select {
			case w.workers <- struct{}{}:
				running.Go(func() {
					w.remove(ctx, dir, e)
					<-w.workers
				})
			default:
				w.remove(ctx, dir, e)
			}
		}
	}
}

// list returns the next entries of a directory, if the caller may read it.
func (w *removal) list(ctx context.Context, dir proto.InodeID, cookie uint64) (page []state.DirEntry) {
	r := w.cfg.Subrequest(w.caller, wire.InodeName(dir))
	defer r.End()
	w.note(r.AdmitRead(ctx, func(st *state.State) proto.Kind {
		page = nil
		r.Cover(dir)
		if kind := st.Access(dir, w.caller.Cred, posix.Read|posix.Exec); kind != proto.OK {
			return kind
		}
		return st.ReadDir(dir, cookie, func(e state.DirEntry) bool {
			e.Name = slices.Clone(e.Name)
			page = append(page, e)
			return len(page) < parallelNames
		})
	}))
	return page
}
