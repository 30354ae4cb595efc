package chaintest

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
)

// LiveSession is the only session that is alive.
const LiveSession proto.SessionID = 1

type sessions struct{}

func (sessions) UsesLeases(proto.SessionID) bool                  { return false }
func (sessions) IsLive(id proto.SessionID) bool                   { return id == LiveSession }
func (sessions) AbsentMayHold(footprint.Hold, proto.InodeID) bool { return false }

// noGarbage has no space to reclaim.
type noGarbage struct{}

func (noGarbage) AfterReclaim(_ context.Context, try func() error) error { return try() }
func (noGarbage) WithReclaim(_ context.Context, try func() error) error  { return try() }
func (noGarbage) Deleted() uint64                                        { return 0 }

// New returns a running Manager that observes the cluster's store.
func New(c *nodetest.Cluster) *chain.Manager {
	m := chain.New(chain.Config{
		MayReclaim: func(proto.InodeID) bool { return true }, EmptyDiskCaches: func() error { return nil },
		Store: c.Store, Tasks: c.Tasks, Nodes: c.Nodes, Commands: c.Commands, Locks: c.Locks, Log: c.Log, Now: time.Now,
		Sessions: sessions{}, Reclaimer: noGarbage{},
		DeadAfter: nodetest.DeadAfter, RetryEvery: time.Second,
	})
	c.Store.Observe(func(_ *state.State, command state.Command, before []state.Chunk, r *state.Result) {
		if made, ok := command.(*state.Make); ok && made.Origin.Session == 0 { // its chunk would have a dead writer
			live := *made
			live.Origin.Session = LiveSession
			command = &live
		}
		if assigned, ok := command.(*state.AssignChunks); ok && assigned.Origin.Session == 0 {
			live := *assigned
			live.Origin.Session = LiveSession
			command = &live
		}
		m.Applied(command, before, r)
	})
	c.Tasks.Go(m.Run)
	return m
}
