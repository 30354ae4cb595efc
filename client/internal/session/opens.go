package session

import (
	"context"
	"maps"
	"os"
	"slices"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// ReleaseBatch is the most inodes in one message that releases opens or leases.
	ReleaseBatch = 1024

	openLocations     = 16      // chunk locations that come with the reply to an open
	maxDelegatedOpens = 1 << 16 // further opens go to the master

	ticketWait = time.Second
)

// Ticket counts Hellos. A Hello replaces the master's open counts and locks, so it may undo a call
// that it overlaps. Such a call takes a ticket before it is sent, and checks it after the reply.
type Ticket uint64

// Ticket waits briefly for the answer to a Hello in flight, which a call could overtake. Without the
// wait, a busy client would overlap every Hello and so never stop sending them.
func (m *Manager) Ticket(ctx context.Context) Ticket {
	m.mu.Lock()
	ticket, answered := m.hellos, m.helloAnswered
	m.mu.Unlock()
	if answered == nil {
		return ticket
	}
	select {
	case <-answered:
		return ticket
	case <-time.After(ticketWait):
	case <-ctx.Done():
	}
	return ticket - 1 // as if the call had begun before that Hello
}

// Overlaps reports whether a Hello may have undone a call that was sent with the ticket.
func (m *Manager) Overlaps(ticket Ticket) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.hellos != ticket
}

// Open has the master count an open with the host's flags of open(2). With O_TRUNC it also empties
// the file.
func (m *Manager) Open(ctx context.Context, cred fstypes.Cred, ino proto.InodeID, flags uint32) (*pb.OpenReply, error) {
	ticket := m.Ticket(ctx)
	send := func(ctx context.Context, who *pb.Caller) (*pb.OpenReply, error) {
		return m.master.Open(ctx, &pb.OpenRequest{Caller: who, Inode: uint64(ino), Flags: hostflags.ToWire(flags), Locations: openLocations})
	}
	var reads proto.InodeID
	if flags&uint32(os.O_TRUNC) == 0 {
		reads = ino
	}
	reply, s, err := mutate(ctx, m, cred, cred.UID, "open", wire.InodeName(ino), flags&uint32(os.O_TRUNC) == 0, reads, send)
	if err != nil {
		m.OpenFailed(err)
		return nil, err
	}
	m.Opened(s, ino, ticket)
	return reply, nil
}

// Opened counts an open that the master granted in session s. ticket is from before the request.
func (m *Manager) Opened(s *Session, ino proto.InodeID, ticket Ticket) {
	m.recount(s, ticket, func() { m.opens[ino]++ })
}

// OpenFailed corrects the master's counts if it may have applied an open whose reply was lost.
func (m *Manager) OpenFailed(err error) {
	if wire.Transient(err) {
		m.Resync()
	}
}

// recount applies a change of the open counts that the master made in s, unless s has expired.
func (m *Manager) recount(s *Session, ticket Ticket, change func()) bool {
	return m.WhileCurrent(s, func() {
		if change(); m.hellos != ticket {
			m.Resync()
		}
	})
}

// Reserve asks the master for inodes that local creates can use. They count as open until Closed
// is called. It makes one attempt, and does not wait for the barrier.
func (m *Manager) Reserve(ctx context.Context, request *pb.ReserveRequest) (*pb.ReserveReply, error) {
	ticket, sent := m.Ticket(ctx), boottime.Now()
	s, err := m.Await(ctx, false)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, AttemptTimeout)
	defer cancel()
	request.Caller = m.baseCaller(s, fstypes.Cred{})
	reply, err := m.master.Reserve(ctx, request)
	received := boottime.Now()
	if err != nil {
		if err = proto.FromStatus(err); proto.KindOf(err) != proto.TooFewReplicas { // which reserves nothing
			m.OpenFailed(err)
		}
		return nil, err
	}
	if !m.recount(s, ticket, func() {
		for _, inodes := range [][]uint64{reply.Files, reply.Others} {
			for _, ino := range inodes {
				m.opens[proto.InodeID(ino)] = 1
			}
		}
	}) {
		return nil, proto.E(proto.SessionExpired, "reserve inodes", "", "")
	}
	m.clock.observe(time.Unix(reply.Sec, int64(reply.Nsec)), sent, received)
	return reply, nil
}

// Closed schedules the release of all opens of an inode counted so far, except a kept one. The
// caller must ensure that the inode is neither open nor being opened.
func (m *Manager) Closed(ino proto.InodeID) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.delegated.remove(ino) {
		m.SendReturned()
	}
	if k, kept := m.kept[ino]; kept && !k.idle {
		m.kept[ino] = keptOpen{idle: true}
	}
	if n := m.opens[ino] - m.idleKept(ino); n > 0 {
		m.closed[ino] = n
		m.ScheduleRelease()
	}
}

// OpenCounts returns the opens that the master should have counted.
func (m *Manager) OpenCounts() map[proto.InodeID]uint32 {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.opens)
}

// AnyClosed reports whether Release has opens to release.
func (m *Manager) AnyClosed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.closed) > 0
}

// Unreleased lists their inodes.
func (m *Manager) Unreleased() []proto.InodeID {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Collect(maps.Keys(m.closed))
}

// ScheduleRelease signals ReleaseDue. It takes no lock.
func (m *Manager) ScheduleRelease() { syncx.Notify(m.releases) }

// ReleaseDue delivers a value when Release has work to do.
func (m *Manager) ReleaseDue() <-chan struct{} { return m.releases }

// Release sends one batch of closed inodes together with the given access times, and returns the
// size of the batch. It fails only with transient errors; the caller then tries again. Calls must
// not overlap.
func (m *Manager) Release(ctx context.Context, accessed []*pb.Access) (released int, err error) {
	var batch []*pb.OpenCount
	ticket := m.Ticket(ctx)
	m.mu.Lock()
	s := m.current
	for ino, n := range m.closed {
		if batch = append(batch, &pb.OpenCount{Inode: uint64(ino), Count: n}); len(batch) == ReleaseBatch {
			break
		}
	}
	m.mu.Unlock()
	if len(batch) == 0 && len(accessed) == 0 {
		return 0, nil
	}
	_, _, err = Mutate(ctx, m, fstypes.Cred{}, "release", proto.Ref{}, func(ctx context.Context, who *pb.Caller) (*pb.ReleaseReply, error) {
		request := &pb.ReleaseRequest{Caller: who, Accessed: accessed}
		if s != nil && who.Session == uint64(s.ID()) { // otherwise the opens ended with their session
			request.Closed = batch
		}
		return m.master.Release(ctx, request)
	})
	if wire.Transient(err) {
		return 0, err // if it was applied, the next Hello corrects the counts
	}
	if s != nil {
		m.recount(s, ticket, func() {
			for _, c := range batch {
				subtract(m.opens, proto.InodeID(c.Inode), c.Count)
				subtract(m.closed, proto.InodeID(c.Inode), c.Count)
			}
		})
	}
	return len(batch), nil
}

func subtract(counts map[proto.InodeID]uint32, ino proto.InodeID, n uint32) {
	if counts[ino] <= n {
		delete(counts, ino)
	} else {
		counts[ino] -= n
	}
}

// OpenDelegated records an open for reading that the master is not asked for, if leased returns
// true. leased runs under Manager.mu and must verify that the inode is linked and under a lease that
// is not being recalled.
//
// The master keeps the inode while that lease is held, and the reply to its recall reports the
// open. Checking and recording are one step, so the open falls wholly before or after that reply
// and any Hello.
func (m *Manager) OpenDelegated(ino proto.InodeID, leased func() bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.current == nil || len(m.delegated.open)+len(m.delegated.closed) >= maxDelegatedOpens || !leased() {
		return false
	}
	m.delegated.add(ino)
	return true
}

// addOpens adds the delegated opens of the returned inodes to replies to recalls. The close of a
// reported open follows on the same stream, so that the master sees both in order.
func (m *Manager) addOpens(replies []*pb.Returned) []*pb.Returned {
	m.mu.Lock()
	defer m.mu.Unlock()
	d := &m.delegated
	for _, r := range replies {
		for _, id := range r.Inodes {
			if reported, open := d.open[proto.InodeID(id)]; open && !reported {
				d.open[proto.InodeID(id)] = true
				r.OpenedHere = append(r.OpenedHere, id)
			}
		}
	}
	if len(d.closed) > 0 {
		closed := &pb.Returned{}
		for ino := range d.closed {
			closed.ClosedHere = append(closed.ClosedHere, uint64(ino))
		}
		clear(d.closed)
		replies = append(replies, closed)
	}
	return replies
}

// delegatedOpens is guarded by Manager.mu.
type delegatedOpens struct {
	open   map[proto.InodeID]bool     // true once reported to the master
	closed map[proto.InodeID]struct{} // reported as open, but not yet as closed
}

func (d *delegatedOpens) add(ino proto.InodeID) {
	if _, open := d.open[ino]; open {
		return
	}
	if d.open == nil {
		d.open, d.closed = map[proto.InodeID]bool{}, map[proto.InodeID]struct{}{}
	}
	_, d.open[ino] = d.closed[ino]
	delete(d.closed, ino)
}

// remove reports whether the master must be told of the close.
func (d *delegatedOpens) remove(ino proto.InodeID) (reported bool) {
	reported = d.open[ino]
	delete(d.open, ino)
	if reported {
		d.closed[ino] = struct{}{}
	}
	return reported
}

// reportAll lists the opens for a Hello, which replaces what the master knew.
func (d *delegatedOpens) reportAll() (list []uint64) {
	for ino := range d.open {
		d.open[ino] = true
		list = append(list, uint64(ino))
	}
	clear(d.closed)
	return list
}
