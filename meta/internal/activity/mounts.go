package activity

import (
	"cmp"
	"context"
	"maps"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	watchTime  = 5 * time.Second // after a call of Top
	reportWait = 2500 * time.Millisecond
	reportLife = 3 * loadreport.Interval

	// A mount makes itself known as soon as it has resumed its session with a new leader.
	introductionWait = 3 * time.Second
	confirmationWait = 5 * time.Second

	maxOperation = 32 // bytes of a name
)

// Mounts is the master's side of the keepalives of mounts, during one term.
type Mounts struct {
	clients Clients
	now     func() time.Time

	mu                       sync.Mutex
	byID                     map[proto.SessionID]*mount
	watchedFrom, watchedTill time.Time
	changed                  chan struct{} // closed by the next keepalive; nil: nobody waits
}

// mount has messages that are replaced, never modified.
type mount struct {
	poll     chan struct{}
	limits   *pb.MountLimits
	pending  *pb.LimitChange // nil: none
	report   *pb.CallReport  // nil: none
	reported time.Time

	failedCloses uint32
}

// NewMounts returns a Mounts whose Prune must be called regularly.
func NewMounts(clients Clients, now func() time.Time) *Mounts {
	return &Mounts{clients: clients, now: now, byID: map[proto.SessionID]*mount{}}
}

// KeepAlive takes a mount's state. It returns the answer, and a channel that signals when another
// keepalive is wanted.
func (m *Mounts) KeepAlive(id proto.SessionID, state *pb.MountState) (*pb.MountControl, <-chan struct{}) {
	report := bounded(state.Report)
	m.mu.Lock()
	defer m.mu.Unlock()
	one := m.byID[id]
	if one == nil {
		one = &mount{poll: make(chan struct{}, 1)}
		m.byID[id] = one
	}
	one.failedCloses = state.FailedCloses
	stated := state.Limits // copied, to leave unknown fields behind
	one.limits = &pb.MountLimits{ReadBytes: stated.GetReadBytes(), WrittenBytes: stated.GetWrittenBytes(), Calls: stated.GetCalls()}
	if one.pending.GetId() == state.Applied {
		one.pending = nil
	}
	watched := m.now().Before(m.watchedTill)
	if report != nil && watched {
		one.report, one.reported = report, m.now()
	}
	if m.changed != nil {
		close(m.changed)
		m.changed = nil
	}
	return &pb.MountControl{Watched: watched, Change: one.pending}, one.poll
}

// bounded copies a report from a peer that may be faulty. It returns nil if there is no valid one.
func bounded(r *pb.CallReport) *pb.CallReport {
	if r.GetPeriodUs() == 0 {
		return nil
	}
	row := func(c *pb.CallCounts) *pb.CallCounts {
		p := c.GetProcess()
		return &pb.CallCounts{
			Calls: c.GetCalls(), ReadBytes: c.GetReadBytes(), WrittenBytes: c.GetWrittenBytes(), TotalUs: c.GetTotalUs(), SlowestUs: c.GetSlowestUs(),
			MostFrequent: waits.Text(c.GetMostFrequent(), maxOperation), Rest: c.GetRest(), Uid: c.GetUid(),
			Process: &pb.CallingProcess{Pid: p.GetPid(), ParentPid: p.GetParentPid(), Count: p.GetCount(), Name: waits.Text(p.GetName(), waits.MaxName)},
			Top:     c.GetTop(), Below: waits.Text(c.GetBelow(), waits.MaxPath),
		}
	}
	rows := func(list []*pb.CallCounts) (copied []*pb.CallCounts) {
		for _, c := range list[:min(len(list), loadreport.MaxRows)] {
			copied = append(copied, row(c))
		}
		return copied
	}
	return &pb.CallReport{PeriodUs: r.PeriodUs, Total: row(r.Total), Users: rows(r.Users), Processes: rows(r.Processes), Paths: rows(r.Paths)}
}

// Prune forgets the sessions that have ended, and old reports.
func (m *Mounts) Prune() {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.byID, func(id proto.SessionID, one *mount) bool {
		if !m.hasReported(one) {
			one.report = nil
		}
		_, live := m.clients.ClientOf(id)
		return !live
	})
}

// hasReported needs mu.
func (m *Mounts) hasReported(one *mount) bool {
	return one.report != nil && m.now().Sub(one.reported) < reportLife && !one.reported.Before(m.watchedFrom)
}

// await waits until done returns true, for at most limit. It needs mu, and releases it meanwhile.
func (m *Mounts) await(ctx context.Context, limit time.Duration, done func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	for !done() {
		if ctx.Err() != nil {
			return false
		}
		if m.changed == nil {
			m.changed = make(chan struct{})
		}
		changed := m.changed
		m.mu.Unlock()
		select {
		case <-changed:
		case <-ctx.Done():
		}
		m.mu.Lock()
	}
	return true
}

// Limits returns the limits that a mount has stated, or nil.
func (m *Mounts) Limits(id proto.SessionID) *pb.MountLimits {
	m.mu.Lock()
	defer m.mu.Unlock()
	if one := m.byID[id]; one != nil {
		return one.limits
	}
	return nil
}

// FailedCloses returns how many files a mount has recently failed to save after their close.
func (m *Mounts) FailedCloses(id proto.SessionID) uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if one := m.byID[id]; one != nil {
		return one.failedCloses
	}
	return 0
}

// Limit passes a change on to a mount, and waits for it to confirm that. It returns nil if the
// session is not known as a mount.
func (m *Mounts) Limit(ctx context.Context, id proto.SessionID, change *pb.LimitChange) *pb.LimitSessionReply {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.await(ctx, introductionWait, func() bool { return m.byID[id] != nil }) {
		return nil
	}
	one := m.byID[id]
	earlier := cmp.Or(one.pending, &pb.LimitChange{})
	one.pending = &pb.LimitChange{
		Id: rand.Uint64() | 1, ReadBytes: cmp.Or(change.ReadBytes, earlier.ReadBytes),
		WrittenBytes: cmp.Or(change.WrittenBytes, earlier.WrittenBytes), Calls: cmp.Or(change.Calls, earlier.Calls),
	}
	syncx.Notify(one.poll)
	confirmed := m.await(ctx, confirmationWait, func() bool { return one.pending == nil })
	return &pb.LimitSessionReply{Limits: one.limits, Confirmed: confirmed}
}

// watch has the mounts count their calls, and returns each one's report, which may be nil.
func (m *Mounts) watch(ctx context.Context) map[proto.SessionID]*pb.CallReport {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.now()
	if !now.Before(m.watchedTill) {
		m.watchedFrom = now
		for _, one := range m.byID {
			syncx.Notify(one.poll)
		}
	}
	m.watchedTill = now.Add(watchTime)
	m.await(ctx, min(reportWait-now.Sub(m.watchedFrom), reportWait), func() bool {
		for _, one := range m.byID {
			if !m.hasReported(one) {
				return false
			}
		}
		return true
	})
	reports := map[proto.SessionID]*pb.CallReport{}
	for id, one := range m.byID {
		if reports[id] = nil; m.hasReported(one) {
			reports[id] = one.report
		}
	}
	return reports
}
