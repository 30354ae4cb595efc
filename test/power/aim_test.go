package power

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

// An aim is an operation to cut the power in, on a server that is called the victim.
type aim struct {
	name    string
	master  bool // the victim is one
	flushes int  // about as many as one provocation causes on the victim

	// The operation is under way while the victim runs the function own, and a master or, if
	// helper is set, any chunkserver runs the function cause. That may be empty.
	own, cause string
	helper     bool
	copying    string // replaces own on a filesystem without reflinks

	prepare func(w *workload, victim *cluster.Process) // may be nil
	provoke func(w *workload, victim *cluster.Process) // must not wait for a disk
	undo    func(w *workload, victim *cluster.Process) // after the cut; may be nil
}

var aims = []aim{
	{
		name: "resync", flushes: 8, own: "replica.(*Set).resyncInPlace",
		prepare: missWrites("journals"), provoke: comeBack,
	},
	{
		name: "conversion", flushes: 4, own: "replica.(*Replica).flush", cause: "transfer.(*encoder).finish", helper: true,
		provoke: startProgram("archive", 3),
	},
	{
		name: "disk move", flushes: 12, own: "replica.(*Set).move",
		provoke: drainFullerDisk, undo: cancelDrains,
	},
	{
		name: "repair", flushes: 6, own: "replica.(*Set).copy", cause: "repair.(*Scheduler).repair",
		prepare: missWrites("batch"), provoke: comeBack,
	},
	{
		name: "reflink", flushes: 8, own: "replica.(*Set).reflink", copying: "replica.(*Set).copy", cause: "chain.(*Manager).fillClone",
		provoke: startProgram("clones", 10),
	},
	{
		name: "checkpoint", master: true, flushes: 5, own: "wal.(*Group).takeCheckpoint",
		provoke: startProgram("batch", 10),
	},
}

func startProgram(name string, steps int) func(*workload, *cluster.Process) {
	return func(w *workload, _ *cluster.Process) { w.begin(name, steps, 100*time.Millisecond) }
}

// missWrites has a program work with the victim, and then without it.
func missWrites(program string) func(*workload, *cluster.Process) {
	return func(w *workload, victim *cluster.Process) {
		w.begin(program, len(journals), 0).Must()
		victim.Kill()
		w.begin(program, 2*len(journals), 0).Must()
	}
}

func comeBack(_ *workload, victim *cluster.Process) { victim.Launch() }

func (w *workload) statusOf(p *cluster.Process) (node *pb.NodeStatus) {
	cluster.Until(w.t, cluster.StartLimit, p.Name+" has reported its disks", func() error {
		status, err := w.Status()
		for _, node = range status.GetNodes() {
			if node.Address == p.Address && len(node.Disks) == len(w.disksOf(p)) {
				return nil
			}
		}
		return cmp.Or(err, fmt.Errorf("the chunkservers are %v", status.GetNodes()))
	})
	return node
}

func drainFullerDisk(w *workload, victim *cluster.Process) {
	node := w.statusOf(victim)
	fuller := slices.MaxFunc(node.Disks, func(a, b *pb.DiskStatus) int { return cmp.Compare(a.Replicas, b.Replicas) })
	w.jobs = append(w.jobs, w.Tool("decommission", fmt.Sprint(node.Node), "--disk", fuller.Path))
}

func cancelDrains(w *workload, victim *cluster.Process) {
	node := w.statusOf(victim)
	for _, d := range node.Disks {
		if d.Decommissioned {
			w.Tool("decommission", fmt.Sprint(node.Node), "--disk", d.Path, "--cancel").Must()
		}
	}
}

// A plan says where a cut falls.
type plan struct {
	aim        *aim
	filesystem string
}

// planOf returns the plan of a site's nth cut. All sites go through one cycle of all plans. Each
// begins five plans after the site before it, so that their shares join up.
func planOf(seed uint64, n int) plan {
	at := int(seed%uint64(len(aims)*len(filesystems)))*5 + n
	return plan{&aims[at%len(aims)], filesystems[(at+at/len(aims))%len(filesystems)].name}
}

func TestSixtyCutsCoverEveryPlan(t *testing.T) {
	for sites := 1; sites <= maxSites; sites++ {
		for first := range uint64(40) {
			seen := map[plan]bool{}
			for cut := range 60 {
				seen[planOf(first+uint64(cut%sites), 1+cut/sites)] = true
			}
			if want := len(aims) * len(filesystems); len(seen) != want {
				t.Fatalf("%d sites from seed %d have %d of %d plans", sites, first, len(seen), want)
			}
		}
	}
}

func (w *workload) victimOf(p plan) *cluster.Process {
	servers := w.targets
	if p.aim.master {
		servers = w.Masters
	}
	return servers[slices.IndexFunc(servers, func(server *cluster.Process) bool { return w.disksOf(server)[0].name == p.filesystem })]
}

// strike provokes the operation, and cuts the power in one of the victim's flushes while it is under
// way. It returns the number of that flush. If the operation ends too soon, it is provoked again.
func (w *workload) strike(a *aim, victim *cluster.Process) (flush int) {
	const attempts = 8
	disks := w.disksOf(victim)
	t := &trigger{supply: w.supply, disks: disks, at: 1 + w.random.IntN(a.flushes), underWay: w.probeFor(a, victim)}
	if w.random.IntN(2) == 0 { // most flushes have only a footer or a commit record
		t.least, t.at = 4, (t.at+1)/2
	}
	for range attempts {
		if a.prepare != nil {
			a.prepare(w, victim)
		}
		if t.await(func() { a.provoke(w, victim) }) {
			w.finishCut(disks)
			return t.seen
		}
		w.logf("the %s has had only %d of %d flushes", a.name, t.seen, t.at)
		t.mu.Lock()
		t.least, t.at = 0, t.seen+1
		t.mu.Unlock()
		if a.undo != nil {
			a.undo(w, victim)
		}
	}
	w.t.Fatalf("%s was never seen in a %s; does %s still do that?", victim.Name, a.name, a.own)
	return 0
}

// probeFor returns a function that reports whether the operation is under way.
func (w *workload) probeFor(a *aim, victim *cluster.Process) func() bool {
	own, others := a.own, w.Masters
	if a.copying != "" && !w.disksOf(victim)[0].reflinks {
		own = a.copying
	}
	if a.helper {
		others = w.Chunkservers
	}
	return func() bool {
		return runs(victim, own) && (a.cause == "" || slices.ContainsFunc(others, func(p *cluster.Process) bool { return runs(p, a.cause) }))
	}
}
