package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Severity orders problems. Its value is the exit status of 'distrifs health'.
type Severity int

const (
	OK       Severity = iota // worth knowing, but nothing is wrong
	Warning                  // the cluster works, with less redundancy or margin
	Critical                 // data is unavailable, or changes are refused
)

func (s Severity) String() string { return [...]string{"ok", "warning", "critical"}[s] }

// MarshalText implements encoding.TextMarshaler.
func (s Severity) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// Problem is one thing that an operator should know.
type Problem struct {
	Code     string   `json:"code"` // stable, for scripts
	Severity Severity `json:"severity"`
	Summary  string   `json:"summary"`
	Remedy   string   `json:"remedy"`
}

// Verdict is the result of a check.
type Verdict struct {
	Severity Severity  `json:"severity"` // of the worst problem
	Headline string    `json:"headline"`
	Problems []Problem `json:"problems"` // the worst first
}

// NoLeader is the verdict on a cluster that gives no status, for the given reason. It claims no
// outage, because masters that the caller cannot reach may be serving.
func NoLeader(reason string) Verdict {
	return Verdict{Critical, "The state of the cluster is unknown: no master is serving at the addresses tried.", []Problem{{
		"no_leader", Critical, reason,
		"Give the addresses of all masters. Start the master, or a majority of a group's masters; 'distrifs masters list' shows what a member knows.",
	}}}
}

// Of judges a status.
func Of(s *pb.StatusReply, now time.Time) Verdict {
	j := &judge{StatusReply: s, problems: []Problem{}}
	j.service()
	j.chunkservers()                            // causes before their effects
	if !slices.ContainsFunc(s.Nodes, Awaited) { // until then, what seems to be lacking may only be unreported
		j.chunks()
		j.writes()
		j.reserve()
		j.policies()
	}
	j.exposure()
	j.singleReplicas()
	j.disks()
	j.masters()
	j.elections()
	j.clock()
	j.tables()
	j.memory()
	j.clients()
	j.failedCloses()
	j.backups()
	j.quotas()
	j.schedules()
	j.mirrors()
	j.reflinks()
	j.security(now)
	j.moves()
	j.conversions()
	slices.SortStableFunc(j.problems, func(a, b Problem) int { return cmp.Compare(b.Severity, a.Severity) })
	v := Verdict{Problems: j.problems}
	if len(v.Problems) > 0 {
		v.Severity = v.Problems[0].Severity
	}
	v.Headline = j.headline(v.Severity)
	return v
}

type judge struct {
	*pb.StatusReply
	problems  []Problem
	exposures []string // see Exposures
}

func (j *judge) add(severity Severity, code, summary, remedy string) {
	j.problems = append(j.problems, Problem{code, severity, summary, remedy})
}

func (j *judge) has(codes ...string) bool {
	return slices.ContainsFunc(j.problems, func(p Problem) bool { return slices.Contains(codes, p.Code) })
}

func (j *judge) headline(worst Severity) string {
	switch {
	case j.has("stale_directory", "restore_pending"):
		return "The master is not serving clients."
	case j.refusesAll():
		return "No chunkserver is in service, because the master refuses them."
	case j.has("missing_chunks") && j.onlyKeptMissing():
		return "No live file is missing data, but some data in snapshots or the trash is unavailable."
	case j.has("missing_chunks"):
		return "Some data is unavailable."
	case j.has("log_fault", "writes_blocked", "cluster_full", "table_full"):
		return "Your data can be read, but writes are blocked."
	case j.has("policy_unwritable"):
		return "Your data can be read, but some writes are blocked."
	case j.has("failed_closes"):
		return "Your data can be read, but some recent writes were lost."
	case j.has("under_replicated"):
		if j.Chunks.GetCoding().GetDegraded() > 0 {
			return "Your data is available, but some of it has too few replicas or shards."
		}
		return "Your data is available, but some of it has too few replicas."
	case j.has("safe_mode", "awaited_chunkservers") || slices.ContainsFunc(j.Nodes, unreported):
		return "The master is still finding out which replicas exist."
	case worst > OK && (len(j.exposures) > 0 || j.has("misplaced", "diverged_chunks")):
		return "Your data is available, but the cluster needs attention."
	case worst > OK:
		return "Your data is safe, but the cluster needs attention."
	case len(j.exposures) > 0:
		return "Everything works, but " + j.exposures[0] + "."
	}
	return "Your data is safe."
}

func (j *judge) service() {
	if j.StaleDirectory != "" {
		j.add(Critical, "stale_directory", "The master refuses to serve: "+j.StaleDirectory,
			"Start it on its newest directory, or use 'distrifs restore'.")
	}
	if pending := j.Restore.GetPending(); pending != "" {
		j.add(Critical, "restore_pending", "A restore has not finished: "+pending,
			"Start the chunkservers that it waits for. If they run, their logs say why they do not report. Give up lost ones with 'distrifs write-off'.")
	}
	if j.LogFault != "" {
		j.add(Critical, "log_fault", "The master accepts no changes: "+j.LogFault, "Free space on the master's disk; it then resumes by itself.")
	}
	j.refusals() // waiting does not end them
	if j.SafeMode {
		j.add(Warning, "safe_mode", "Repair and deletion are paused until enough chunks have been reported.",
			"This ends by itself after a start. Start any chunkserver that is down.")
	}
}

func (j *judge) refusals() {
	summary := listed(j.Refused, "chunkserver is refused", "chunkservers are refused",
		func(r *pb.RefusedNode) string { return r.Address + " (" + r.Reason + ")" })
	if j.refusesAll() {
		j.add(Critical, "refused_chunkservers", summary, "Remove the stated cause.")
	} else if len(j.Refused) > 0 {
		j.add(Warning, "refused_chunkservers", summary, "Remove the stated cause, or stop the chunkserver.")
	}
}

// refusesAll reports whether every chunkserver that has called is refused. Others that a new leader
// awaits may still come.
func (j *judge) refusesAll() bool {
	return len(j.Refused) > 0 && !slices.ContainsFunc(j.Nodes, (*pb.NodeStatus).GetAlive) && len(j.Refused) >= len(filter(j.Nodes, Awaited))
}

func (j *judge) chunks() {
	coding := j.Chunks.GetCoding()
	bringBack := "Start the chunkservers that are down, and do not erase their disks. 'distrifs fsck' names the files."
	if !slices.ContainsFunc(j.Nodes, func(n *pb.NodeStatus) bool { return !n.Alive && !Emptied(n) }) {
		bringBack = "No chunkserver is down, so the data is corrupt, or its disks have failed, hang, are gone or were restored from old copies. 'distrifs fsck' names the files and says what can be saved."
	}
	if j.Restore.GetTime() != 0 {
		bringBack += " After a restore, it also names those that were changed or deleted after the backup."
	}
	bringBack = j.withKeptMissing(bringBack)
	missing, few := j.Chunks.GetMissing(), j.Chunks.GetUnderReplicated()
	if n := missing - min(missing, coding.GetLost()); n > 0 {
		j.add(Critical, "missing_chunks", counted(n, "chunk has", "chunks have")+" no usable replica.", bringBack)
	}
	if n := coding.GetLost(); n > 0 {
		j.add(Critical, "missing_chunks", counted(n, "erasure-coded chunk has", "erasure-coded chunks have")+" too few shards to be read.", bringBack)
	}
	if n := few - min(few, coding.GetDegraded()); n > 0 {
		j.add(Warning, "under_replicated", counted(n, "chunk has", "chunks have")+" too few replicas.", j.repairRemedy(false))
	}
	if n := coding.GetDegraded(); n > 0 {
		j.add(Warning, "under_replicated", counted(n, "erasure-coded chunk lacks", "erasure-coded chunks lack")+" shards, but can be read.", j.repairRemedy(true))
	}
	if n := j.Chunks.GetCorruptReplicas(); n > 0 {
		j.add(Warning, "corrupt_replicas", counted(n, "replica is", "replicas are")+" corrupt.",
			"Repair replaces them from intact ones, if enough are left. If this recurs, check the disk that the master's log names.")
	}
	if n := j.Chunks.GetComparison().GetDiverged(); n > 0 {
		j.add(Warning, "diverged_chunks", counted(n, "chunk has", "chunks have")+" replicas that differ, so reads may return old data.",
			"'distrifs fsck' names the files and says how to choose a replica. Until then these chunks are not moved or erasure-coded.")
	}
	if j.Chunks.GetComparison().GetDue() {
		j.add(OK, "comparison_due", "The replicas that earlier releases wrote have not all been compared yet.",
			"That happens within 14 days, or now with 'distrifs fsck --compare'.")
	}
	misplaced, unlabeled := j.Chunks.GetMisplaced(), j.Policies.GetUnlabeled()
	if n := misplaced - min(misplaced, unlabeled); n > 0 {
		j.add(Warning, "misplaced", counted(n, "chunk has", "chunks have")+" replicas or shards on too few "+failureDomains(j.StatusReply)+".",
			j.repairRemedy(coding.GetCoded() > 0))
	}
	if unlabeled > 0 {
		j.add(Warning, "misplaced", counted(unlabeled, "chunk has", "chunks have")+" replicas or shards "+withoutLabel+".", j.repairRemedy(false))
	}
}

// placementRemedy advises on a policy that cannot be placed.
func (j *judge) placementRemedy() string {
	if slices.ContainsFunc(j.Nodes, Dead) {
		return "Start the chunkservers that are down, or add some that suit the policy."
	}
	return "Check the labels, hosts and racks in 'distrifs status'. Restart a chunkserver to correct them, or add chunkservers."
}

// repairRemedy advises on chunks that repair should copy, which may be erasure-coded ones.
func (j *judge) repairRemedy(coded bool) string {
	r, obstacle := j.Repair, j.obstacle(coded)
	onlyMoves := r.GetMoving() > 0 && r.Moving == r.Waiting
	switch {
	case r.GetStalled() != "":
		return "Repair is stalled: " + r.Stalled + ". " + cmp.Or(obstacle, "Check the disks and logs of the chunkservers; 'distrifs fsck' names the files.")
	case r.GetWaiting()+r.GetActive() == 0 || onlyMoves && obstacle != "":
		return cmp.Or(obstacle, "Repair should begin within seconds, or after --repair-delay. If it does not, 'distrifs fsck' says why.")
	case r.SecondsLeft > 0:
		return fmt.Sprintf("Wait: repair needs about %v more. Stop no chunkserver meanwhile.", time.Duration(r.SecondsLeft)*time.Second)
	}
	return "Wait: repair is running. Stop no chunkserver meanwhile."
}

// obstacle advises on what may keep repair from starting, or returns "".
func (j *judge) obstacle(coded bool) string {
	switch r := j.Repair; {
	case r.GetPaused() > 0:
		return j.freeSpace()
	case slices.ContainsFunc(j.Nodes, func(n *pb.NodeStatus) bool { return n.Maintenance != 0 && !n.Alive }):
		return "Start the chunkservers in maintenance, or end it with 'distrifs maintenance HOST off' to have their chunks copied."
	case Writable(j.StatusReply) < j.Replicas:
		return fmt.Sprintf("Start or add chunkservers, or free space: repair needs %d that take new chunks.", j.Replicas)
	case j.Policies.GetUnplaceable() != "":
		return "Repair cannot help the chunks whose policy cannot be placed: " + j.Policies.Unplaceable + ". " + j.placementRemedy()
	case coded && slices.ContainsFunc(j.Nodes, Dead):
		return "Start the chunkservers that are down, or add hosts: each shard of a chunk needs a host of its own."
	case slices.ContainsFunc(j.Nodes, hasHungDisk):
		return "A disk hangs. If repair does not begin, no other disk can take its chunks: add a disk or a chunkserver."
	case slices.ContainsFunc(j.Nodes, unreported):
		return listed(filter(j.Nodes, unreported), "chunkserver has not reported its chunks", "chunkservers have not reported their chunks", nodeName) +
			" If that lasts, check the disks there."
	case slices.ContainsFunc(j.Policies.GetInUse(), j.lacksTargets):
		return "Too few chunkservers take new chunks for a policy in use. Replace failed disks, start or add chunkservers, or free space."
	}
	return ""
}

func (j *judge) lacksTargets(use *pb.PolicyInUse) bool {
	p := proto.PolicyOf(use.Policy)
	return use.Chunks > 0 && writable(j.StatusReply, use.Policy) < uint32(max(p.Replicas, p.Data+p.Parity))
}

func (j *judge) writes() {
	writable := Writable(j.StatusReply)
	policy := j.Policies.GetDefaultPolicy()
	few := takeChunks(writable, policy) + ", but "
	const more = "Start or add chunkservers, end a maintenance, or free space."
	switch stay := filter(offering(j.Nodes, policy), staying); {
	case writable < j.MinReplicas && len(stay) >= int(j.MinReplicas) && slices.ContainsFunc(stay, hasFullDisk):
		j.add(Critical, "cluster_full", "The cluster is full.", j.makeSpace())
		return
	case writable < j.MinReplicas:
		j.add(Critical, "writes_blocked", fmt.Sprintf("%sa write needs %d.", few, j.MinReplicas), more)
		return
	case writable < j.Replicas:
		j.add(Warning, "too_few_chunkservers", fmt.Sprintf("%seach chunk should have %d replicas.", few, j.Replicas), more)
	}
	if space := j.Usable; isLow(space) {
		j.add(Warning, "low_space", "Only "+FreeText(space)+" is free.", j.makeSpace())
	}
}

func isLow(space *pb.UsableSpace) bool { return space.GetFreeBytes() < space.GetTotalBytes()/lowSpace }

// lowSpace is the fraction (one in so many) of space or inodes below which an operator is warned.
const lowSpace = 10

func (j *judge) chunkservers() {
	if dead := filter(j.Nodes, Dead); len(dead) > 0 {
		j.add(Warning, "dead_chunkservers", listed(dead, "chunkserver is down", "chunkservers are down", nodeName), j.deadRemedy(dead))
	}
	if awaited := filter(j.Nodes, Awaited); len(awaited) > 0 && !j.refusesAll() {
		j.add(Warning, "awaited_chunkservers", listed(awaited, "chunkserver has yet to reach the new leader", "chunkservers have yet to reach the new leader", nodeName),
			"Check again in a few seconds.")
	}
	if cut := filter(j.Nodes, Unreachable); len(cut) > 0 {
		j.add(Warning, "unreachable_chunkservers", listed(cut, "chunkserver sends heartbeats but cannot exchange data", "chunkservers send heartbeats but cannot exchange data", nodeName),
			"Check each one's MTU, switch port, firewall and advertised address. It is avoided until other chunkservers reach it again.")
	}
	if stale := filter(j.Nodes, func(n *pb.NodeStatus) bool { return n.Alive && n.Process.GetRefusedReload() != "" }); len(stale) > 0 {
		j.add(Warning, "refused_reload", listed(stale, "chunkserver has refused its new settings", "chunkservers have refused their new settings",
			func(n *pb.NodeStatus) string { return nodeName(n) + ": " + n.Process.RefusedReload }),
			"Remove the stated cause, or undo the change to the settings file. Then reload the chunkserver again.")
	}
}

func (j *judge) disks() {
	var failed, full, sick, inodes, draining, overflowing, unscrubbed []string
	var quarantined uint64
	makeRoom := j.makeSpace()
	for _, n := range filter(j.Nodes, func(n *pb.NodeStatus) bool { return n.Alive && !Emptied(n) }) {
		for _, d := range n.Disks {
			name := func() string { return d.Path + " on " + nodeName(n) }
			switch quarantined += d.Quarantined; {
			case d.Fault == proto.DiskDecommissioned && d.Sick && d.Replicas > 0 && j.Repair.GetWaiting()+j.Repair.GetActive() == 0:
				overflowing = append(overflowing, name())
			case d.Fault == proto.DiskDecommissioned:
				draining = append(draining, name()+" ("+DrainProgress(d)+")")
			case d.Fault != "" && d.Fault != proto.DiskFull:
				failed = append(failed, name()+": "+d.Fault)
			case d.Sick && d.Fault == "":
				sick = append(sick, name()+" ("+Latencies(d)+")")
			case d.FreeInodes < d.TotalInodes/lowSpace:
				inodes = append(inodes, name())
			case d.Fault != "":
				if full = append(full, name()); canRebalance(j.StatusReply, n) {
					makeRoom = "Free space on the disk, or run 'distrifs rebalance'."
				}
			}
			if d.ScrubOverdue && !d.Failed && !d.Decommissioned {
				unscrubbed = append(unscrubbed, name())
			}
		}
	}
	for _, group := range []struct {
		disks               []string
		code, state, remedy string
	}{
		{failed, "failed_disks", "out of service", "Mount or replace the disk; see 'A disk fails' in docs/OPERATIONS.md."},
		{sick, "sick_disks", "slow", "Check the disk and its load. New chunks avoid it, and its replicas move where faster disks can take them."},
		{overflowing, "stalled_disks", "waiting for space to drain to", "Add a disk or a chunkserver, or free space. 'distrifs files --chunkserver NODE --disk DIR' lists what is left."},
		{full, "full_disks", "full", makeRoom},
		{inodes, "low_inodes", "short of inodes", "Delete small files, or add disks: each replica takes an inode."},
		{unscrubbed, "scrub_overdue", "overdue for a scrub", "See the progress in 'distrifs status --disks'. If the disk cannot keep up, lower its load or raise --scrub-period."},
	} {
		if len(group.disks) > 0 {
			j.add(Warning, group.code, listed(group.disks, "disk is "+group.state, "disks are "+group.state, func(s string) string { return s }), group.remedy)
		}
	}
	if len(draining) > 0 {
		j.add(OK, "decommissioned_disks", listed(draining, "disk is decommissioned", "disks are decommissioned", func(s string) string { return s }),
			`See "Replacing a disk that still works" in docs/DISKS.md.`)
	}
	if quarantined > 0 {
		j.add(OK, "quarantine", counted(quarantined, "replica is", "replicas are")+" in quarantine.", "See 'distrifs quarantine'.")
	}
}

func (j *judge) masters() {
	if down := filter(j.Masters, func(m *pb.MasterStatus) bool { return !m.Reachable }); len(down) > 0 {
		j.add(Warning, "unreachable_masters", listed(down, "master is unreachable", "masters are unreachable", (*pb.MasterStatus).GetAddress),
			"Start each one again: the cluster stops without a majority. "+j.lostMasterRemedy(down))
	}
	if voters := filter(j.Masters, isVoter); len(voters) == 2 {
		j.add(Warning, "two_masters", "The group has two voting masters, so the loss of either stops the cluster.",
			"Add a third with 'distrifs setup --join' or 'distrifs-master --join'.")
	}
	for _, m := range j.Masters {
		if m.Reachable && m.CheckpointFault != "" {
			j.add(Warning, "checkpoint_failed", fmt.Sprintf("Master %s cannot write a checkpoint, so its log keeps growing: %.300s", m.Address, m.CheckpointFault),
				"Check its disk and free space there; it then tries again by itself.")
		}
		if m.Reachable && m.Fault != "" {
			j.add(Warning, "faulty_master", "Master "+m.Address+": "+m.Fault, "Check its disk and its log.")
		} else if m.Reachable && m.SlowSyncMs != 0 {
			j.add(Warning, "slow_master", fmt.Sprintf("Master %s is slow: its disk takes %v for a sync.", m.Address, time.Duration(m.SlowSyncMs)*time.Millisecond),
				"Check the disk and what else uses it. Every change waits for the leader's disk and for those of a majority.")
		}
	}
}

func (j *judge) security(now time.Time) {
	if at := j.Security.GetCertificateExpires(); at != 0 && at < now.Unix() {
		j.add(Critical, "certificate_expired", "The leader's certificate has expired.",
			"Check the clocks with 'distrifs doctor'. The master's log says why it was not renewed.")
	}
	if j.Security.GetMode() == "converting" {
		j.add(Warning, "converting", "The conversion to a secure cluster is unfinished: peers without credentials are still admitted.",
			"Run 'distrifs secure' again.")
	}
	if j.Security.GetRotating() {
		j.add(OK, "ca_rotating", "The previous certificate authority is still trusted.", "Run 'distrifs ca rotate' again to retire it.")
	}
}

func (j *judge) moves() {
	note := func(code, state, remedy string, applies func(*pb.NodeStatus) bool) {
		if nodes := filter(j.Nodes, applies); len(nodes) > 0 {
			j.add(OK, code, listed(nodes, "chunkserver is "+state, "chunkservers are "+state, nodeName), remedy)
		}
	}
	note("maintenance", "in maintenance", "That ends when it has restarted, or with 'distrifs maintenance HOST off'.", func(n *pb.NodeStatus) bool { return n.Maintenance != 0 })
	note("decommissioning", "being decommissioned", "Keep each one running until it is empty.", func(n *pb.NodeStatus) bool { return n.Alive && n.Decommissioned && !Emptied(n) })
	note("decommissioned", "decommissioned and empty", "Each one can be stopped and removed.", func(n *pb.NodeStatus) bool { return n.Alive && Emptied(n) })
	if stall := j.Repair.GetStalled(); stall != "" && !j.has("under_replicated", "misplaced") {
		j.add(Warning, "repair_paused", "Background work is stalled: "+stall+".", "Check the disks and logs of the chunkservers, or add some.")
	}
	if j.Rebalancing {
		j.add(OK, "rebalancing", "Chunks are being rebalanced.", "It ends by itself, or with 'distrifs rebalance --cancel'.")
	}
}

func (j *judge) conversions() {
	switch lines := Conversions(j.StatusReply); {
	case j.Policies.GetBlocked() > 0 && !slices.ContainsFunc(j.Nodes, Awaited):
		j.add(Warning, "policy_blocked", "A conversion cannot finish: "+strings.Join(lines, "; ")+".", j.placementRemedy()+" Or set another policy.")
	case len(lines) > 0:
		j.add(OK, "policy_conversion", "Converting: "+strings.Join(lines, "; ")+".",
			"This proceeds in the background. 'distrifs policy get PATH' shows the progress of a tree, and what its policy lacks.")
	}
}

func nodeName(n *pb.NodeStatus) string { return fmt.Sprintf("#%d (%s)", n.Node, n.Address) }

func counted(n uint64, one, many string) string {
	return humanize.Comma(int64(n)) + " " + english.PluralWord(int(n), one, many)
}

// listed counts items and names the first few.
func listed[T any](items []T, one, many string, name func(T) string) string {
	const most = 5
	var names []string
	for _, item := range items[:min(len(items), most)] {
		names = append(names, fmt.Sprintf("%.300s", name(item)))
	}
	if len(items) > most {
		names = append(names, fmt.Sprintf("and %d more", len(items)-most))
	}
	return counted(uint64(len(items)), one, many) + ": " + strings.Join(names, ", ") + "."
}
