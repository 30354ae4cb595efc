package reconcile

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/chunklock"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/meta/internal/slots"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	checkEvery    = 200 * time.Millisecond
	maxNamedNodes = 20 // in a message
)

// Config holds the dependencies and settings of a Reconciler. All fields are required.
type Config struct {
	Store *store.Store
	Nodes *registry.Registry
	Locks *chunklock.Table
	Log   *slog.Logger
	Now   func() time.Time
	Stale func() string // why the master's directory is stale; empty: it is not
	// Settle is the shortest duration of step 1. Chunkservers that joined after the backup need time
	// to connect, and the leases of the lost master to expire.
	Settle time.Duration
	// SafeMode bounds the wait for block reports after the restore.
	SafeMode time.Duration
}

// Reconciler runs the restore, if any, during one term.
type Reconciler struct {
	cfg      Config
	epoch    proto.Epoch   // of the term
	restored state.Restore // when the term began
	started  time.Time
	pending  atomic.Bool
	settled  atomic.Bool // the safe mode after the restore is over

	mu         sync.Mutex
	reports    map[proto.NodeID]*report
	held       slots.Set // the chunks that were reported clean
	writtenOff map[proto.NodeID]bool
	heard      map[proto.NodeID]time.Time // the last step that each chunkserver asked for
	closed     bool                       // step 2 has begun, so reports and writtenOff no longer change
	finished   time.Time
}

// New returns a Reconciler. A pending restore ends only while Run is running.
func New(cfg Config) *Reconciler {
	r := &Reconciler{
		cfg: cfg, epoch: cfg.Store.Config().Epoch, restored: cfg.Store.LastRestore(), started: cfg.Now(),
		reports: map[proto.NodeID]*report{}, writtenOff: map[proto.NodeID]bool{}, heard: map[proto.NodeID]time.Time{},
	}
	r.pending.Store(r.restored.Pending)
	return r
}

// Run ends a pending restore as soon as it can, and then looks after the marks of changed chunks.
func (r *Reconciler) Run(ctx context.Context) {
	if r.pending.Load() {
		r.cfg.Log.Warn("restored from a backup: serving no clients until every chunkserver has reported or is written off")
	}
	for r.pending.Load() {
		if syncx.Sleep(ctx, checkEvery) != nil {
			return
		}
		if r.close() {
			if err := r.finish(); err != nil {
				r.cfg.Log.Warn("cannot log the end of the restore; retrying", "error", err)
			}
		}
	}
	if r.restored.Epoch != 0 {
		r.releaseMarks(ctx)
	}
}

// close ends step 1 if it is complete.
func (r *Reconciler) close() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.closed = r.closed || len(r.waiting()) == 0 && r.cfg.Now().Sub(r.started) >= r.cfg.Settle && r.cfg.Stale() == ""
	return r.closed
}

func (r *Reconciler) loggedNodes() (nodes []state.NodeInfo) {
	r.cfg.Store.Read(func(st *state.State) { nodes = st.Nodes() })
	return nodes
}

// waiting lists the chunkservers that step 1 waits for, and needs mu. Decommissioned ones count,
// because they may have returned to service after the backup.
func (r *Reconciler) waiting() (nodes []uint32) {
	for _, n := range r.loggedNodes() {
		if !r.closed && !r.writtenOff[n.ID] && !r.reports[n.ID].isComplete() {
			nodes = append(nodes, uint32(n.ID))
		}
	}
	return nodes
}

// WriteOff ends the wait for chunkservers. They may still report, now or later.
func (r *Reconciler) WriteOff(nodes []uint32) error {
	if !r.pending.Load() {
		return proto.E(proto.Invalid, "write off", "chunkservers", "no restore is waiting for reports; see 'distrifs decommission'")
	}
	logged := len(r.loggedNodes())
	for _, node := range nodes {
		if node == 0 || uint64(node) > uint64(logged) {
			return proto.E(proto.NotFound, "write off", fmt.Sprintf("chunkserver %d", node), "no chunkserver has this number; see 'distrifs status'")
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, node := range nodes {
		if r.running(proto.NodeID(node)) {
			return proto.E(proto.Busy, "write off", fmt.Sprintf("chunkserver %d", node),
				fmt.Sprintf("it is running; let it report, or stop it and wait %v", r.cfg.Settle))
		}
	}
	for _, node := range nodes {
		if !r.closed {
			r.writtenOff[proto.NodeID(node)] = true
		}
	}
	r.cfg.Log.WarnContext(event.Says("the restore no longer waits for the chunkservers {nodes}"),
		"chunkservers written off", "nodes", nodes)
	return nil
}

// running reports whether a chunkserver that cannot register yet is taking its steps. It needs mu.
func (r *Reconciler) running(node proto.NodeID) bool {
	at, ok := r.heard[node]
	return ok && r.cfg.Now().Sub(at) < r.cfg.Settle
}

// AddStatus shows the chunkservers as alive that the restore keeps from registering.
func (r *Reconciler) AddStatus(nodes []*pb.NodeStatus) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, n := range nodes {
		if id := proto.NodeID(n.Node); !n.Alive && r.running(id) && !r.cfg.Nodes.Registered(id) {
			n.Alive, n.Reporting, n.Awaited = true, true, false
		}
	}
}

// Check returns an error of the given kind while the restore is pending.
func (r *Reconciler) Check(kind proto.Kind) error {
	if !r.pending.Load() {
		return nil
	}
	if reason := r.Status().Pending; reason != "" {
		return proto.E(kind, "", "", reason)
	}
	return nil
}

// Status describes the latest restore.
func (r *Reconciler) Status() *pb.RestoreStatus {
	status := &pb.RestoreStatus{Time: r.restored.Epoch.RestoredAt().Unix()}
	if !r.pending.Load() {
		return status
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	status.Pending = "the master was restored from a backup and is collecting the chunkservers' reports"
	if status.Waiting = r.waiting(); len(status.Waiting) > 0 {
		named := strings.Trim(fmt.Sprint(status.Waiting[:min(len(status.Waiting), maxNamedNodes)]), "[]")
		status.Pending = "the master was restored from a backup and waits for these chunkservers: " + named +
			"; start them with this master's address, or use 'distrifs write-off' for those that are gone"
	}
	return status
}

// SafeMode replaces the usual safe mode in a term that began with a pending restore. The share of
// reported chunks says nothing then, so it lasts until the chunkservers of step 1 have registered
// and sent their block reports.
func (r *Reconciler) SafeMode() (active, applies bool) {
	if !r.restored.Pending || r.settled.Load() {
		return false, r.restored.Pending
	}
	if r.pending.Load() {
		return true, true
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	patient := r.cfg.Now().Sub(r.finished) < r.cfg.SafeMode || r.cfg.Nodes.ReportsAdvance(r.cfg.SafeMode)
	active = patient && slices.ContainsFunc(r.cfg.Nodes.Status(), func(n *pb.NodeStatus) bool {
		return r.reports[proto.NodeID(n.Node)].isComplete() && (!n.Alive || n.Reporting)
	})
	if !active {
		r.settled.Store(true)
	}
	return active, true
}

// Mark returns what chunkservers store once they are reconciled. It is nil without a restore.
func (r *Reconciler) Mark() *pb.RestoreMark {
	if r.restored.Epoch == 0 {
		return nil
	}
	return &pb.RestoreMark{Epoch: uint64(r.restored.Epoch), Generation: r.cfg.Store.LastRestore().Generation}
}

// Reconcile handles a registration from this cluster. It returns the chunkserver's next step, or nil
// if it may register. current is false if its directories are older than the log says.
func (r *Reconciler) Reconcile(req *pb.RegisterDataNodeRequest, current bool) (*pb.Reconciliation, error) {
	refuse := func(kind proto.Kind, format string, args ...any) (*pb.Reconciliation, error) {
		return nil, proto.E(kind, "register chunkserver", req.Address, fmt.Sprintf(format, args...))
	}
	pending := r.pending.Load()
	switch {
	case r.restored.Epoch == 0:
		return nil, nil
	case req.Node == 0 && pending: // it could take the id of one that has yet to report
		return refuse(proto.Unavailable, "new chunkservers can join when the restore is complete")
	case req.Node == 0 || !pending && req.Restored.GetEpoch() >= uint64(r.restored.Epoch):
		return nil, nil
	}
	switch err := r.identify(req); proto.KindOf(err) {
	case proto.OK:
	case proto.Exists, proto.Invalid:
		return refuse(proto.WrongCluster, "it joined after the backup that the master was restored from, and its number %d "+
			"belongs to another chunkserver: keep its directories for salvage and start it with new ones", req.Node)
	default:
		return refuse(proto.Unavailable, "its number cannot be logged: %v", err)
	}
	next := &pb.Reconciliation{Epoch: uint64(r.epoch), Mark: &pb.RestoreMark{Epoch: uint64(r.restored.Epoch)}}
	if pending {
		next.Step = r.report(req)
		next.Describe = r.undescribed(r.page(req, next.Step))
		return next, nil
	}
	next.Step, next.Mark = pb.Reconciliation_QUARANTINE, r.Mark()
	next.Doubt = !r.trusts(req)
	// Only a chunkserver that has not registered since the restore has blocked writes all along.
	absent := current && seenEpoch(req) < r.restored.Epoch
	page := r.page(req, next.Step)
	next.Describe = r.undescribed(page)
	if err := r.sortShards(proto.NodeID(req.Node), page, next); err != nil {
		return refuse(proto.Unavailable, "cannot adopt a shard yet: %v", err)
	}
	var w witness
	r.cfg.Store.Read(func(st *state.State) { w = r.witnessOf(st, req) })
	late := map[proto.ChunkID]evidence{} // about the chunks that no other chunkserver supplies
	for _, replica := range page.GetReplicas() {
		if slices.Contains(next.Describe, replica.Chunk) {
			continue
		}
		keep := false
		id, err := r.currentID(proto.NodeID(req.Node), replica, absent)
		if err == nil {
			keep, err = r.keeps(proto.NodeID(req.Node), id, replica, absent)
		}
		if err != nil {
			return refuse(proto.Unavailable, "cannot adopt chunk %v yet: %v", proto.ChunkID(replica.Chunk), err)
		}
		if !keep {
			next.Quarantine = append(next.Quarantine, replica.Chunk)
			continue
		}
		if uint64(id) != replica.Chunk {
			next.RenameClones = append(next.RenameClones, &pb.CloneRenaming{From: replica.Chunk, To: uint64(id)})
		}
		if c, _ := r.cfg.Store.Chunk(id); r.isLate(proto.NodeID(req.Node)) && !c.IsShard() && !r.cfg.Nodes.Exists(c) {
			late[id] = w.ofLateReplica(replica, c)
		}
	}
	if _, err := r.mark(late, false); err != nil {
		return refuse(proto.Unavailable, "cannot mark the changed chunks yet: %v", err)
	}
	return next, nil
}

// page returns the request's inventory if this term asked for it in the given step.
func (r *Reconciler) page(req *pb.RegisterDataNodeRequest, step pb.Reconciliation_Step) *pb.Inventory {
	if page := req.Inventory; page.GetEpoch() == uint64(r.epoch) && page.GetStep() == step {
		return page
	}
	return nil
}

func seenEpoch(req *pb.RegisterDataNodeRequest) proto.Epoch {
	return proto.Epoch(max(req.Epoch, req.Position.GetEpoch()))
}

// identify logs a chunkserver that joined after the backup, and notes that it was heard from.
func (r *Reconciler) identify(req *pb.RegisterDataNodeRequest) error {
	instance, err := uuid.Parse(req.Instance)
	if err != nil {
		return proto.Invalid
	}
	nodes := r.loggedNodes()
	if known := len(nodes); uint64(req.Node) > uint64(known) || nodes[req.Node-1].Instance != instance {
		if _, err := r.cfg.Store.Propose(&state.RestoreNode{Node: proto.NodeID(req.Node), Instance: instance, Address: req.Address}); err != nil {
			return err
		}
		r.cfg.Log.InfoContext(event.Says("{node} belongs to the cluster again"),
			"adopted a chunkserver that joined after the backup", "node", req.Node, "address", req.Address)
		nodes = r.loggedNodes()
		for _, n := range nodes[known:] {
			r.cfg.Nodes.Expect(n)
		}
	}
	r.cfg.Nodes.Expect(nodes[req.Node-1])
	r.mu.Lock()
	defer r.mu.Unlock()
	r.heard[proto.NodeID(req.Node)] = r.cfg.Now()
	return nil
}
