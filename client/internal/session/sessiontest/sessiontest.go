package sessiontest

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Config returns a configuration with no barrier and no leases.
func Config(t testing.TB, conn *leader.Conn) session.Config {
	return session.Config{
		Conn: conn, Name: t.Name(), Timeout: 20 * time.Second, Logger: slog.New(slog.DiscardHandler),
		Queue: emptyQueue{},
	}
}

// Run runs m until the test ends, and returns its first session. Parts of h that are nil ignore
// their events. Nothing recovers an expired session; the test calls Recovered itself.
func Run(t testing.TB, m *session.Manager, h session.Handler) *session.Session {
	t.Helper()
	if h.Leases == nil {
		h.Leases = NoLeases{}
	}
	if h.Locks == nil {
		h.Locks = noLocks{}
	}
	var running sync.WaitGroup
	running.Go(func() { m.Run(t.Context(), h) })
	t.Cleanup(running.Wait)
	s, err := m.Await(t.Context(), false)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// NoLeases is a lease table that holds nothing.
type NoLeases struct{}

// Suspend implements session.Leases.
func (NoLeases) Suspend() []uint64 { return nil }

// RangeLeases implements session.Leases.
func (NoLeases) RangeLeases() []*pb.RangeLease { return nil }

// AwaitInvalidation implements session.Leases.
func (NoLeases) AwaitInvalidation() {}

// Established implements session.Leases.
func (NoLeases) Established(*pb.Welcome, time.Time, bool) {}

// Renewed implements session.Leases.
func (NoLeases) Renewed(time.Time) {}

// Recall implements session.Leases.
func (NoLeases) Recall(*pb.Recall) {}

// Refused implements session.Leases.
func (NoLeases) Refused(error) {}

// TakeReturned implements session.Leases.
func (NoLeases) TakeReturned() []*pb.Returned { return nil }

// Expire implements session.Leases.
func (NoLeases) Expire() session.Pending { return session.Pending{} }

type noLocks struct{}

func (noLocks) All() []*pb.Lock { return nil }
func (noLocks) Wake(uint64)     {}
func (noLocks) WakeAll()        {}
func (noLocks) Expire()         {}

type emptyQueue struct{}

func (emptyQueue) Drain(context.Context) error { return nil }

func (emptyQueue) DrainFor(context.Context, proto.InodeID) (func(proto.InodeID) bool, error) {
	return func(proto.InodeID) bool { return false }, nil
}
