package backups

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	copies = 3

	// The first interval of a term is this share of the configured one, and at least minFirst.
	firstShare = 360
	minFirst   = 10 * time.Second
	// earlyRate bounds the bytes a second of backups that come sooner than configured.
	earlyRate = 64 << 10
	// warnAfter is how long every attempt must fail before the status says so.
	warnAfter = 5 * time.Minute
)

// Source is one backup that is ready to be written.
type Source struct {
	Backup *pb.StoredBackup
	Write  func(io.Writer) error
	// Seal returns the MAC for the digest that ends the backup, or nil in an open cluster.
	Seal    func(digest []byte) ([]byte, error)
	Release func()
}

// Config holds the dependencies and settings of a Distributor. All fields are required.
type Config struct {
	Cluster proto.ClusterID
	Restore uint64 // as in pb.StoredBackup
	Applied uint64 // the last log record at the start
	Every   time.Duration
	Log     *slog.Logger
	Now     func() time.Time

	Serving func() bool // the state is the cluster's newest, and no restore is pending
	Nodes   func() []*pb.NodeStatus
	Open    func(context.Context) Source
	Send    func(context.Context, proto.NodeID, *pb.StoreBackup) error
}

// Distributor keeps the backups current during one term.
type Distributor struct {
	cfg     Config
	first   time.Duration
	changed atomic.Uint64 // the last log record that is worth a backup

	// These belong to Run.
	started  time.Time
	round    time.Time // when the latest one began; zero: none has
	wanted   uint64    // changed, at that time
	failedAt map[uint32]time.Time

	mu           sync.Mutex
	fault        error // of the last attempt, if no chunkserver has the round's backup
	failingSince time.Time
}

// New returns a Distributor that does nothing until Run is called.
func New(cfg Config) *Distributor {
	d := &Distributor{
		cfg: cfg, first: min(cfg.Every, max(minFirst, cfg.Every/firstShare)),
		started: time.Now(), failedAt: map[uint32]time.Time{},
	}
	d.changed.Store(cfg.Applied)
	return d
}

// Applied must be called for each log record. A restore ends all sessions, so the records that only
// concern those call for no backup. Nor does the passing of time.
func (d *Distributor) Applied(c state.Command, index uint64) {
	switch c.Op() {
	case state.OpOpenSession, state.OpEndSession, state.OpBindSession, state.OpExpireSession, state.OpSetSilence,
		state.OpSetFootprint, state.OpDropTombstones, state.OpSetOldClients, state.OpSetCacheEpoch, state.OpSetAges:
	default:
		d.changed.Store(index)
	}
}

// Run sends backups until ctx ends.
func (d *Distributor) Run(ctx context.Context) {
	poll := min(d.first, minFirst) / 2
	retries := backoff.Policy{Min: poll, Max: d.cfg.Every}.Start()
	for wait := d.first; syncx.Sleep(ctx, wait) == nil; {
		if wait = poll; !d.cfg.Serving() {
			continue
		}
		if d.step(ctx) {
			retries.Reset()
		} else {
			wait = min(retries.Next(), d.interval(nil))
		}
	}
}

// step serves the chunkservers that lack the round's backup, and reports whether all have it now.
func (d *Distributor) step(ctx context.Context) (complete bool) {
	nodes := d.cfg.Nodes()
	if changed := d.changed.Load(); changed > d.wanted && d.isDue(newestOf(nodes)) {
		d.round, d.wanted = time.Now(), changed
	}
	targets := d.choose(nodes)
	var lacking []proto.NodeID
	for _, n := range targets {
		if !d.includes(n.Process.Backup, d.wanted) {
			lacking = append(lacking, proto.NodeID(n.Node))
		}
	}
	if len(lacking) == 0 {
		d.record(nil)
		return true
	}
	failures := d.upload(ctx, lacking)
	if ctx.Err() != nil {
		return false
	}
	var fault error
	for _, node := range lacking {
		delete(d.failedAt, uint32(node))
		if err := failures[node]; err != nil {
			d.cfg.Log.Info("a chunkserver has not stored the backup", "node", node, "error", err)
			if d.failedAt[uint32(node)] = time.Now(); len(failures) == len(targets) {
				fault = err
			}
		}
	}
	d.record(fault)
	return len(failures) == 0
}

// includes reports whether a backup has this history's log record.
func (d *Distributor) includes(b *pb.StoredBackup, index uint64) bool {
	return b != nil && b.Restore == d.cfg.Restore && b.Index >= index
}

func (d *Distributor) interval(newest *pb.StoredBackup) time.Duration {
	bySize := time.Duration(min(newest.GetBytes()/earlyRate, 1<<30)) * time.Second
	return min(d.cfg.Every, max(d.first, time.Since(d.started)/2, bySize))
}

func (d *Distributor) isDue(newest *pb.StoredBackup) bool {
	if !d.round.IsZero() {
		return time.Since(d.round) >= d.interval(newest)
	}
	// Only the wall clock tells the age of an earlier term's backup.
	age := d.cfg.Now().Sub(time.Unix(newest.GetTaken(), 0))
	return !d.includes(newest, 0) || age < 0 || age >= d.interval(newest)
}

// choose returns the chunkservers that are to have the backup. It takes those with the lowest
// numbers, so that the choice is stable and an operator knows where to look. It prefers distinct
// hosts, and avoids chunkservers that have failed within the interval.
func (d *Distributor) choose(nodes []*pb.NodeStatus) (chosen []*pb.NodeStatus) {
	works := func(n *pb.NodeStatus) bool {
		at, failed := d.failedAt[n.Node]
		return !failed || time.Since(at) > max(d.cfg.Every, warnAfter)
	}
	isApart := func(n *pb.NodeStatus) bool {
		return works(n) && !slices.ContainsFunc(chosen, func(other *pb.NodeStatus) bool { return other.Host == n.Host })
	}
	// The last pass gives every chunkserver its turn while all fail.
	byFailure := slices.Clone(nodes)
	slices.SortStableFunc(byFailure, func(a, b *pb.NodeStatus) int { return d.failedAt[a.Node].Compare(d.failedAt[b.Node]) })
	add := func(nodes []*pb.NodeStatus, suits func(*pb.NodeStatus) bool) {
		for _, n := range nodes {
			if len(chosen) < copies && n.Alive && !n.Decommissioned && n.Process.GetKeepsBackups() && !slices.Contains(chosen, n) && suits(n) {
				chosen = append(chosen, n)
			}
		}
	}
	add(nodes, isApart)
	add(nodes, works)
	add(byFailure, func(*pb.NodeStatus) bool { return true })
	return chosen
}

func newestOf(nodes []*pb.NodeStatus) (newest *pb.StoredBackup) {
	for _, n := range nodes {
		if b := n.Process.GetBackup(); n.Alive && storedbackup.Compare(b, newest) > 0 {
			newest = b
		}
	}
	return newest
}

func (d *Distributor) record(fault error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fault == nil {
		d.failingSince = time.Now()
	}
	d.fault = fault
}

// Status describes the newest backup on the live chunkservers.
func (d *Distributor) Status(nodes []*pb.NodeStatus) *pb.BackupStatus {
	status := &pb.BackupStatus{IntervalSeconds: uint64((d.cfg.Every + time.Second - 1) / time.Second)}
	if newest := newestOf(nodes); newest != nil {
		status.File, status.Current = storedbackup.Name(d.cfg.Cluster, newest), d.includes(newest, d.changed.Load())
		status.AgeSeconds = uint64(max(d.cfg.Now().Unix()-newest.Taken, 0))
		for _, n := range nodes {
			if n.Alive && storedbackup.Compare(n.Process.GetBackup(), newest) == 0 {
				status.Nodes = append(status.Nodes, n.Node)
			}
		}
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.fault != nil && time.Since(d.failingSince) >= min(d.cfg.Every, warnAfter) {
		status.Fault = printable.Valid(d.fault.Error())
	}
	return status
}
