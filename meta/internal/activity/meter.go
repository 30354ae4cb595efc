package activity

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/loadreport"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// Interval is the time between samples.
	Interval = 2 * time.Second
	// HistoryLength is the number of samples that are kept.
	HistoryLength = int(5*time.Minute/Interval) + 1

	maxListed = 100 // sessions in a report
	// trafficLife is how long a byte rate stands without a keepalive. It exceeds the default time
	// between keepalives of a client without leases.
	trafficLife = 12 * time.Second
)

// Clients names the live sessions.
type Clients interface {
	ClientOf(proto.SessionID) (name string, live bool)
}

// Meter measures the load during one term.
type Meter struct {
	clients Clients
	now     func() time.Time

	mu        sync.Mutex
	sampled   time.Time
	counts    map[string]uint64 // since then, by operation
	latencies histogram
	sessions  map[proto.SessionID]*account
	clocks    map[proto.NodeID]int64 // milliseconds ahead
	total     *pb.Load               // this and busiest are replaced, never modified
	busiest   []*pb.SessionLoad
	history   []*pb.Load
}

// account is what one session has done since the last sample.
type account struct {
	client string
	counts map[string]uint64

	replies int
	waited  time.Duration // for those

	// Bytes arrive with keepalives, which are out of step with the samples. Dividing by the time
	// between keepalives, and holding the result until the next, keeps a steady rate steady.
	read, written         float64
	since, reported       time.Time // the period in which those bytes moved
	readRate, writtenRate float64
}

// NewMeter returns a Meter whose Sample must be called every Interval.
func NewMeter(clients Clients, now func() time.Time) *Meter {
	return &Meter{
		clients: clients, now: now, sampled: now(), total: &pb.Load{}, counts: map[string]uint64{},
		sessions: map[proto.SessionID]*account{}, clocks: map[proto.NodeID]int64{},
	}
}

// account returns nil unless the session is known or live. It needs mu.
func (m *Meter) account(id proto.SessionID) *account {
	a := m.sessions[id]
	if a == nil {
		if client, live := m.clients.ClientOf(id); live {
			a = &account{client: client, counts: map[string]uint64{}, since: m.sampled, reported: m.sampled}
			m.sessions[id] = a
		}
	}
	return a
}

// count returns the session's account, which may be nil. It needs mu.
func (m *Meter) count(id proto.SessionID, operation string) *account {
	m.counts[operation]++
	a := m.account(id)
	if a != nil {
		a.counts[operation]++
	}
	return a
}

// Request counts a request that began at the given time and has just been answered.
func (m *Meter) Request(id proto.SessionID, operation string, began time.Time) {
	took := m.now().Sub(began)
	bucket := bucketOf(took)
	m.mu.Lock()
	defer m.mu.Unlock()
	m.latencies[bucket]++
	if a := m.count(id, operation); a != nil {
		a.replies, a.waited = a.replies+1, a.waited+took
	}
}

// writeBackNames gives each operation the name of the RPC that it replaces.
var writeBackNames = map[pb.ChangeBehind_Kind]string{
	pb.ChangeBehind_MAKE: "Create", pb.ChangeBehind_UNLINK: "Unlink", pb.ChangeBehind_RMDIR: "Rmdir",
	pb.ChangeBehind_RENAME: "Rename", pb.ChangeBehind_SET_ATTR: "SetAttr", pb.ChangeBehind_COMMIT: "Commit",
	pb.ChangeBehind_LINK: "Link", pb.ChangeBehind_SET_XATTR: "SetXattr", pb.ChangeBehind_REMOVE_XATTR: "RemoveXattr",
}

// WriteBack counts a batch of metadata write-back.
func (m *Meter) WriteBack(id proto.SessionID, changes []*pb.ChangeBehind) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, change := range changes {
		m.count(id, cmp.Or(writeBackNames[change.GetKind()], "Other"))
	}
}

// KeepAlive takes the bytes that a session has moved since its previous keepalive.
func (m *Meter) KeepAlive(id proto.SessionID, k *pb.KeepAlive) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a := m.account(id); a != nil && k != nil {
		a.read += float64(k.ReadBytes)
		a.written += float64(k.WrittenBytes)
		a.reported = m.now()
	}
}

// AheadOfMost returns by how much this clock is at least ahead of those of a majority of the live
// chunkservers. It is negative if it is behind them.
func (m *Meter) AheadOfMost(nodes []*pb.NodeStatus) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	var ahead []int64
	for _, n := range nodes {
		if n.Alive {
			ahead = append(ahead, -m.clocks[proto.NodeID(n.Node)])
		}
	}
	if len(ahead) == 0 {
		return 0
	}
	slices.Sort(ahead)
	return time.Duration(max(ahead[(len(ahead)-1)/2], 0)+min(ahead[len(ahead)/2], 0)) * time.Millisecond
}

// Clock takes the time that a registered chunkserver has just stated.
func (m *Meter) Clock(node proto.NodeID, unixMillis int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.clocks[node] = unixMillis - m.now().UnixMilli()
}

// Sample turns the counts since its last call into rates, and returns those of all clients.
func (m *Meter) Sample() *pb.Load {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.now()
	seconds := max(now.Sub(m.sampled), Interval/2).Seconds()
	total := takeCounts(m.counts, seconds)
	total.MedianSeconds, total.P99Seconds = m.latencies.quantile(0.5), m.latencies.quantile(0.99)
	var busy []*pb.SessionLoad
	for id, a := range m.sessions {
		_, live := m.clients.ClientOf(id)
		if !live {
			delete(m.sessions, id)
		}
		a.updateRates(now, live)
		if len(a.counts) == 0 && a.readRate+a.writtenRate == 0 {
			continue
		}
		load := takeCounts(a.counts, seconds)
		load.ReadBytes, load.WrittenBytes = a.readRate, a.writtenRate
		total.ReadBytes += load.ReadBytes
		total.WrittenBytes += load.WrittenBytes
		busy = append(busy, &pb.SessionLoad{Session: uint64(id), Client: a.client, Load: load, MeanSeconds: a.waited.Seconds() / float64(max(a.replies, 1))})
		a.replies, a.waited = 0, 0
	}
	slices.SortFunc(busy, func(a, b *pb.SessionLoad) int {
		return cmp.Or(cmp.Compare(weight(b.Load), weight(a.Load)), cmp.Compare(a.Session, b.Session))
	})
	m.sampled, m.latencies, m.total, m.busiest = now, histogram{}, total, busy[:min(len(busy), maxListed)]
	m.history = append(m.history[max(0, len(m.history)+1-HistoryLength):], total)
	return total
}

func (a *account) updateRates(now time.Time, live bool) {
	if period := a.reported.Sub(a.since); period > 0 || a.read+a.written > 0 {
		seconds := max(period, Interval).Seconds()
		a.readRate, a.writtenRate = a.read/seconds, a.written/seconds
		a.read, a.written, a.since = 0, 0, a.reported
	} else if !live || now.Sub(a.reported) > trafficLife {
		a.readRate, a.writtenRate = 0, 0
	}
}

func weight(l *pb.Load) float64 { return loadreport.Weight(l.Operations, l.ReadBytes+l.WrittenBytes) }

// takeCounts empties counts and returns them as rates.
func takeCounts(counts map[string]uint64, seconds float64) *pb.Load {
	load := &pb.Load{}
	for name, n := range counts {
		load.Operations += float64(n) / seconds
		load.ByOperation = append(load.ByOperation, &pb.OperationRate{Name: name, Rate: float64(n) / seconds})
	}
	clear(counts)
	slices.SortFunc(load.ByOperation, func(a, b *pb.OperationRate) int {
		return cmp.Or(cmp.Compare(b.Rate, a.Rate), cmp.Compare(a.Name, b.Name))
	})
	return load
}

// Report returns the latest sample. The caller may set fields of the reply, but not of its parts.
func (m *Meter) Report() *pb.ActivityReply {
	m.mu.Lock()
	defer m.mu.Unlock()
	reply := &pb.ActivityReply{UnixMs: m.now().UnixMilli(), Load: m.total, Sessions: m.busiest}
	for _, node := range slices.Sorted(maps.Keys(m.clocks)) {
		reply.Clocks = append(reply.Clocks, &pb.ClockOffset{Node: uint32(node), AheadMs: m.clocks[node]})
	}
	return reply
}

// History returns up to HistoryLength samples, the oldest first. They must not be modified.
func (m *Meter) History() []*pb.Load {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.Clone(m.history)
}

// histogram counts durations from a microsecond to an hour, to within 10 %.
type histogram [32 * bucketsPerDoubling]uint64

const bucketsPerDoubling = 4

func bucketOf(d time.Duration) int {
	micros := float64(max(d.Microseconds(), 1))
	return min(int(math.Round(math.Log2(micros)*bucketsPerDoubling)), len(histogram{})-1)
}

// quantile is in seconds, or 0 if nothing was counted.
func (h *histogram) quantile(q float64) float64 {
	var total, seen uint64
	for _, n := range h {
		total += n
	}
	for i, n := range h {
		if seen += n; n > 0 && float64(seen) >= q*float64(total) {
			return math.Exp2(float64(i)/bucketsPerDoubling) / 1e6
		}
	}
	return 0
}
