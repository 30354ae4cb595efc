package policy

import (
	"context"
	"fmt"
	"log/slog"
	"time"

	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/repair"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// jobWait is how long a request waits for a job to finish, so that small trees need no polling.
const jobWait = 2 * time.Second

var polls = backoff.Policy{Min: 2 * time.Millisecond, Max: 100 * time.Millisecond}

// Leases recalls what clients cache. No lease is granted until release is called.
type Leases interface {
	Revoke(ctx context.Context, op string, ino proto.InodeID) (release func(), err error)
	RevokeAll(ctx context.Context, op string) (release func(), err error)
}

// Config holds the dependencies of a Service. All fields are required.
type Config struct {
	Store      *store.Store
	Nodes      *registry.Registry
	Leases     Leases
	Repair     *repair.Scheduler
	RepairWake chan<- struct{}
	Log        *slog.Logger
}

// Service sets and reports policies.
type Service struct {
	cfg    Config
	wake   chan struct{}              // there is a new job
	denied *lru.Cache[uint64, uint64] // by job, of those that finished recently
	walks  *semaphore.Weighted        // of Get
}

// New returns a Service. Run must be started for jobs to progress.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, wake: make(chan struct{}, 1), walks: semaphore.NewWeighted(maxWalks)}
	s.denied, _ = lru.New[uint64, uint64](state.MaxPolicyJobs) // fails only for a size below 1
	return s
}

// Target is the inode that a path has led to.
type Target struct {
	Attr   state.Attr
	Parent proto.InodeID
	Path   string
}

func (t *Target) isDir() bool { return t.Attr.Mode&posix.TypeMask == posix.TypeDir }

// dir is the target, or the directory of a file.
func (t *Target) dir() proto.InodeID {
	if t.isDir() {
		return t.Attr.Inode
	}
	return t.Parent
}

func refuse(kind proto.Kind, format string, args ...any) error {
	return proto.E(kind, "", "", fmt.Sprintf(format, args...))
}

// Set answers a SetPolicy request on behalf of a user.
func (s *Service) Set(ctx context.Context, by state.Cred, target Target, req *pb.SetPolicyRequest) (*pb.SetPolicyReply, error) {
	c := &state.SetPolicy{
		Header: state.Header{Cred: by}, Inode: target.Attr.Inode, Parent: target.Parent,
		Recursive: req.Recursive, Path: target.Path[:min(len(target.Path), state.MaxAddress)],
	}
	if req.Policy != nil {
		c.Policy = proto.PolicyOf(req.Policy).WithDefaults()
		if err := c.Policy.Validate(); err != nil {
			return nil, err
		}
	}
	var err error
	if poll(ctx, func() bool { err = s.check(c, target); return proto.KindOf(err) != proto.Busy }); err != nil {
		return nil, err
	}
	result, err := s.propose(ctx, c)
	switch {
	case result.Kind == proto.NoSpace:
		return nil, refuse(proto.NoSpace, "%d different policies are in use; choose one of them", state.MaxPolicies)
	case err != nil:
		return nil, err
	}
	syncx.Notify(s.cfg.RepairWake)
	reply := &pb.SetPolicyReply{}
	s.cfg.Store.Read(func(st *state.State) {
		p, _ := st.PolicyOf(c.Inode)
		reply.Policy = p.Wire()
	})
	event.Routine(s.cfg.Log, "policy set", "path", c.Path, "policy", proto.PolicyOf(reply.Policy).String(), "recursive", c.Recursive, "uid", by.UID)
	if result.Job == 0 {
		return reply, nil
	}
	syncx.Notify(s.wake)
	poll(ctx, func() bool { return !s.isRunning(result.Job) })
	for _, job := range s.Jobs() {
		if job.Id == result.Job {
			reply.Job = job
		}
	}
	reply.Denied, _ = s.denied.Peek(result.Job)
	return reply, nil
}

// Copy gives a live inode the policy of one in a snapshot. Unlike Set it accepts a policy that the
// cluster cannot place now, because the data exists already.
func (s *Service) Copy(ctx context.Context, from, to proto.InodeID) error {
	var c *state.SetPolicy
	var kind proto.Kind
	if s.cfg.Store.Read(func(st *state.State) { c, kind = st.PolicyCopy(from, to) }); kind != proto.OK {
		return kind
	}
	if c == nil {
		return nil
	}
	result, err := s.propose(ctx, c)
	if result.Kind == proto.Busy {
		return refuse(proto.Unavailable, "another policy is still being applied to this tree")
	}
	syncx.Notify(s.cfg.RepairWake)
	return err
}

// poll calls done until it returns true, for at most jobWait.
func poll(ctx context.Context, done func() bool) {
	ctx, cancel := context.WithTimeout(ctx, jobWait)
	defer cancel()
	for delays := polls.Start(); !done() && delays.Wait(ctx) == nil; {
	}
}

// check explains why a command cannot be carried out, before any lease is recalled for it.
func (s *Service) check(c *state.SetPolicy, target Target) error {
	var kind proto.Kind
	var covered bool
	s.cfg.Store.Read(func(st *state.State) {
		kind = st.CheckSetPolicy(c)
		_, covered = st.CoveringJob(target.dir())
	})
	switch {
	case kind == proto.NotPermitted:
		return refuse(kind, "only its owner or root may set its policy")
	case kind == proto.Busy && covered:
		return refuse(kind, "another policy is still being applied to this tree; try again when 'distrifs policy get' no longer shows it")
	case kind == proto.Busy:
		return refuse(kind, "policies are being applied to %d trees; try again when one is done", state.MaxPolicyJobs)
	case kind != proto.OK:
		return kind
	case c.Policy == proto.Policy{}:
		return nil
	}
	if lacks := s.cfg.Nodes.Topology().Lacks(c.Policy, 0); lacks != "" {
		return refuse(proto.Invalid, "the cluster cannot place this policy: %s", lacks)
	}
	return nil
}

// propose logs a command while no client caches what it changes. Every directory may follow the
// default.
func (s *Service) propose(ctx context.Context, c *state.SetPolicy) (result state.Result, err error) {
	var release func()
	if c.Inode == proto.RootInode {
		release, err = s.cfg.Leases.RevokeAll(ctx, "recall leases")
	} else {
		release, err = s.cfg.Leases.Revoke(ctx, "recall the leases on", c.Inode)
	}
	if err != nil {
		return result, err
	}
	defer release()
	return s.cfg.Store.Propose(c)
}
