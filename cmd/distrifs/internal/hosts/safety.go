package hosts

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

// pending is an obstacle that passes by itself. Any other error of a check is a refusal.
type pending string

func (p pending) Error() string { return string(p) }

func (v *view) checkSettled() error {
	if diagnosis.Settling(v.StatusReply) || slices.ContainsFunc(v.Nodes, (*pb.NodeStatus).GetReporting) {
		return pending("the chunkservers are reporting their chunks")
	}
	return nil
}

// checkOthers requires that no host but h is down or about to be.
func (v *view) checkOthers(h *host) error {
	for _, other := range v.hosts {
		name, quoted := output.Printable(other.name), printable.Word(other.name)
		switch nodes := other.chunkservers(); {
		case other == h:
		case other.inMaintenance():
			return other.errMaintenance()
		case slices.ContainsFunc(nodes, func(n *pb.NodeStatus) bool { return diagnosis.Dead(n) && !n.Decommissioned }),
			slices.ContainsFunc(other.masters, func(m *pb.MasterStatus) bool { return votes(m) && !m.Reachable }):
			return fmt.Errorf("a server on %s is down; start it first, or give the host up with 'distrifs hosts retire %s'", name, quoted)
		case slices.ContainsFunc(nodes, diagnosis.Unreachable), slices.ContainsFunc(other.masters, func(m *pb.MasterStatus) bool { return m.Fault != "" }):
			return fmt.Errorf("a server on %s has a fault; see 'distrifs health'", name)
		}
	}
	return nil
}

func (h *host) errMaintenance() error {
	return fmt.Errorf("%s is in maintenance; wait until it has restarted, or end that with 'distrifs maintenance %s off'", output.Printable(h.name), printable.Word(h.name))
}

// checkRedundancy requires that every chunk has all the replicas that it can have.
func (v *view) checkRedundancy() error {
	if err := v.checkSettled(); err != nil {
		return err
	}
	few := v.Chunks.GetUnderReplicated()
	switch {
	case v.Chunks.GetMissing() > 0:
		return fmt.Errorf("there is no usable replica of %s; see 'distrifs health'", output.Chunks(v.Chunks.Missing))
	case few == 0:
		return nil
	case len(filter(v.Nodes, func(n *pb.NodeStatus) bool { return !diagnosis.Emptied(n) })) < int(v.Replicas):
		return nil // the cluster has never been larger
	case v.repairIsStuck():
		return fmt.Errorf("repair cannot restore the replicas of %s; see 'distrifs health'", output.Chunks(few))
	}
	return pending("repair is restoring the replicas of " + output.Chunks(few))
}

func (v *view) repairIsStuck() bool {
	return diagnosis.Writable(v.StatusReply) < v.Replicas || v.Repair.GetPaused() > 0 || v.Repair.GetStalled() != "" || v.Policies.GetUnplaceable() != ""
}

// checkAbsence says whether h may go down, except for the chunks that it alone has.
func (v *view) checkAbsence(h *host) error {
	if h.servers() == 0 {
		return nil
	} else if err := cmp.Or(v.checkOthers(h), v.checkSettled()); err != nil {
		return err
	}
	for _, other := range v.hosts {
		if other != h && other.catchingUp() {
			return pending(output.Printable(other.name) + " is catching up")
		}
	}
	if h.inMaintenance() || slices.ContainsFunc(h.chunkservers(), diagnosis.Dead) && len(h.replaced()) == 0 {
		return nil // the replicas that it lacks must wait for its return
	}
	return v.checkRedundancy()
}

// outage says what stops while h is down and all other hosts run, or returns "".
func (v *view) outage(h *host) string {
	voters := filter(v.Masters, votes)
	left := len(filter(voters, func(m *pb.MasterStatus) bool { return isSound(m) && !slices.Contains(h.masters, m) }))
	writable := diagnosis.Writable(v.without(h.nodes))
	switch {
	case 2*left <= len(voters):
		return fmt.Sprintf("all calls wait, because %d of %s would be left", left, output.Counted(uint64(len(voters)), "master"))
	case len(h.chunkservers()) > 0 && writable < v.MinReplicas:
		return fmt.Sprintf("writes wait, because they need %s and %d would be left", output.Counted(uint64(v.MinReplicas), "chunkserver"), writable)
	}
	return ""
}

func (v *view) without(nodes []*pb.NodeStatus) *pb.StatusReply {
	return &pb.StatusReply{Policies: v.Policies, Nodes: filter(v.Nodes, func(n *pb.NodeStatus) bool { return !slices.Contains(nodes, n) })}
}

// successor returns the master that is to lead in place of the one on h, or nil.
func (v *view) successor(h *host) *pb.MasterStatus {
	others := filter(v.Masters, func(m *pb.MasterStatus) bool { return isSound(m) && !slices.Contains(h.masters, m) })
	if !h.leads() || len(others) == 0 {
		return nil
	}
	return slices.MinFunc(others, func(a, b *pb.MasterStatus) int {
		return cmp.Or(cmp.Compare(a.SlowSyncMs, b.SlowSyncMs), cmp.Compare(a.Lag, b.Lag))
	})
}

// checkReturn requires that the leader has heard from a server within a time: since it restarted.
func checkReturn(up bool, lastHeardMs uint64, within time.Duration) error {
	if !up || time.Duration(lastHeardMs)*time.Millisecond >= within {
		return errNotBack
	}
	return nil
}

const errNotBack = pending("the leader has not heard from the new process")

// A retirement is what 'hosts retire' has left to do.
type retirement struct {
	nodes    []*pb.NodeStatus // to decommission, unless they are
	masters  []*pb.MasterStatus
	revoke   []string
	inUse    []string // identities with the host's name that stay valid
	replaced bool     // it concerns only the predecessor of the host that has the address now
	// The host has replaced a retired one, which a repeated command may still mean.
	replacement bool
	lacking     bool // the replicas of its dead chunkservers have nowhere to go yet
}

// planRetirement takes the time since the command began.
func (v *view) planRetirement(h *host, elapsed time.Duration) (r retirement, err error) {
	r = retirement{nodes: h.chunkservers(), masters: h.masters}
	if old := h.replaced(); len(old) > 0 {
		r = retirement{nodes: old, replaced: true}
	}
	r.replacement = slices.ContainsFunc(r.nodes, func(n *pb.NodeStatus) bool {
		return n.Alive && !n.Decommissioned && slices.ContainsFunc(h.nodes, func(old *pb.NodeStatus) bool { return old.Node < n.Node && old.Address == n.Address })
	})
	r.revoke, r.inUse = v.identitiesOf(h, r.replaced)
	if err := v.checkSettled(); err != nil {
		return r, err
	}
	staying := map[string]bool{}
	for _, n := range v.without(r.nodes).Nodes {
		if n.Alive && !n.Decommissioned {
			staying[statedHost(n)] = true
		}
	}
	holding := filter(r.nodes, func(n *pb.NodeStatus) bool { return !diagnosis.Emptied(n) })
	r.lacking = len(holding) > 0 && len(staying) < int(v.Replicas)
	alive := filter(holding, (*pb.NodeStatus).GetAlive)
	switch {
	case len(alive) < len(holding) && v.Chunks.GetMissing() > 0:
		return r, fmt.Errorf("it may have the only replicas of %s; start it, or put its disks into another host; 'distrifs files --lost' names the files", output.Chunks(v.Chunks.Missing))
	case len(r.revoke) > 0 && !slices.ContainsFunc(v.identities, func(id *pb.IdentityInfo) bool {
		return id.Role == string(auth.RoleAdmin) && id.Revoked == 0 && !slices.Contains(r.revoke, id.Name)
	}):
		return r, errors.New("it has the only administrator; first join another with a token from 'distrifs token create --role admin'")
	case len(alive) > 0 && r.lacking:
		return r, fmt.Errorf("%s would be left for %s; first add one with 'distrifs setup'",
			output.Counted(uint64(len(staying)), "running host"), output.Counted(uint64(v.Replicas), "replica"))
	}
	if err := v.checkRemoval(r.masters); err != nil || r.replaced {
		return r, err
	}
	// The quorum and the replicas that were counted must not be about to go down.
	i := slices.IndexFunc(v.hosts, func(other *host) bool { return other != h && other.inMaintenance() })
	if i >= 0 && (len(alive) > 0 || slices.ContainsFunc(r.masters, isSound)) {
		return r, v.hosts[i].errMaintenance()
	}
	return r, v.checkUnmounted(h, elapsed)
}

// checkRemoval requires that the other masters have a quorum among themselves.
func (v *view) checkRemoval(masters []*pb.MasterStatus) error {
	left := filter(v.Masters, func(m *pb.MasterStatus) bool { return votes(m) && !slices.Contains(masters, m) })
	switch sound := len(filter(left, isSound)); {
	case len(masters) == 0:
	case len(left) == 0:
		return errors.New("no other host has a master; first add one with 'distrifs setup'")
	case 2*sound <= len(left):
		return fmt.Errorf("only %d of the other %d masters work, which is no quorum; first start or retire the others", sound, len(left))
	}
	return nil
}

// checkUnmounted keeps a revocation from cutting off a mount, which may have unsaved data. The
// connection of a dead host's mount lasts for some seconds.
func (v *view) checkUnmounted(h *host, elapsed time.Duration) (err error) {
	for _, s := range h.mounts {
		_, path, _ := parseMount(s)
		switch {
		case !slices.ContainsFunc(v.identities, func(id *pb.IdentityInfo) bool { return id.Name == s.Identity && id.Connections > 0 }):
		case h.servers() > 0 && h.running() == h.servers() || time.Duration(s.LastHeardMs)*time.Millisecond < elapsed:
			return fmt.Errorf("it has the cluster mounted; first run this there: umount %s", printable.Word(path))
		case v.servesOnlyHere(h, s.Identity):
			err = pending("its mount at " + output.Printable(path) + " is still connected")
		}
	}
	return err
}
