package codingtest

import (
	"context"
	"time"

	"github.com/distrifs/distrifs/meta/internal/chain"
	"github.com/distrifs/distrifs/meta/internal/coding"
	"github.com/distrifs/distrifs/meta/internal/nodetest"
	"github.com/distrifs/distrifs/proto"
)

type noSessions struct{}

func (noSessions) Writers(proto.InodeID) (open, unleased bool) { return false, false }
func (noSessions) GraceOver() bool                             { return true }

// New returns a Manager for a cluster without clients.
func New(c *nodetest.Cluster, chains *chain.Manager) *coding.Manager {
	return coding.New(coding.Config{
		Store: c.Store, Nodes: c.Nodes, Commands: c.Commands, Locks: c.Locks, Chains: chains, Sessions: noSessions{},
		Revoke: func(context.Context, string, proto.InodeID) (func(), error) { return func() {}, nil },
		Log:    c.Log, Now: time.Now, DeadAfter: nodetest.DeadAfter, EndKeptOpen: func(proto.InodeID) {},
	})
}
