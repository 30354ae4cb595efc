package observe

import (
	"context"
	"sync/atomic"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Names knows the paths of nodes; see coherence.Tracker.
type Names interface {
	Inode(node uint64) proto.InodeID
	PathOf(node uint64) (top proto.InodeID, below string, aliased bool)
	DirectoryOf(node uint64) uint64
}

// Client is the mount's client; see hooks.MountLink.
type Client interface {
	Ping(context.Context) error
	LocalReplica(ino proto.InodeID, off uint64) (waits.Cause, bool)
}

// Config holds the dependencies of an Observer.
type Config struct {
	Mountpoint string
	Names      Names
	Client     Client
	Unfinished func() []*transport.Blocked
	ProcessOf  func(thread uint32) procfs.Process
	UserOf     func(thread uint32) uint32 // for requests that do not name their user
}

// Observer implements transport.Observer.
type Observer struct {
	cfg      Config
	counting atomic.Bool
	counts   counts
	slow     slowCalls
}

// New returns an Observer that nobody is watching.
func New(cfg Config) *Observer { return &Observer{cfg: cfg} }

func (o *Observer) userOf(r transport.Request) uint32 {
	if r.UID == procfs.NoID {
		return o.cfg.UserOf(r.Thread)
	}
	return r.UID
}

// Counting implements transport.Observer.
func (o *Observer) Counting() bool { return o.counting.Load() }

// Describe completes the state for a keepalive.
func (o *Observer) Describe(state *pb.MountState) {
	unfinished := o.cfg.Unfinished()
	state.Report = o.takeReport(unfinished)
	o.askAboutDisks(state, unfinished)
}

// Control takes the answer to a keepalive.
func (o *Observer) Control(control *pb.MountControl) {
	if watched := control.GetWatched(); watched != o.Counting() {
		o.counts.restart()
		o.counting.Store(watched)
	}
	o.learnDisks(control.GetSlowDisks())
}
