package webpage

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const maxClients, maxEvents = 25, 50

const maxPolicies, maxQuotas, maxMirrors = 25, 25, 25

// clusterView is what the page shows, formatted except for times, which need the viewer's zone.
type clusterView struct {
	Title      string      `json:"title"`
	AgeSeconds int         `json:"age_seconds"`
	Facts      []fact      `json:"facts"`
	Charts     []chart     `json:"charts"`
	Repair     repairView  `json:"repair"`
	Masters    table       `json:"masters"`
	Policies   table       `json:"policies"`
	Space      table       `json:"space"`
	Volumes    table       `json:"volumes"`
	Snapshots  table       `json:"snapshots"`
	Schedules  table       `json:"schedules"`
	Locks      table       `json:"locks"`
	DiskLoad   table       `json:"disk_load"`
	Quotas     table       `json:"quotas"`
	Mirrors    table       `json:"mirrors"`
	Storage    storageView `json:"storage"`
	Clients    table       `json:"clients"`
	Events     []eventView `json:"events"`
}

type fact struct {
	Name  string `json:"name"`
	Value string `json:"value"`
	Note  string `json:"note"`
}

type table struct {
	Columns []string `json:"columns"`
	Key     int      `json:"key"` // the deciding column, which a phone shows beside the first
	Rows    []row    `json:"rows"`
	Note    string   `json:"note"`
}

func newTable(key string, columns ...string) table {
	return table{Columns: columns, Key: slices.Index(columns, key), Rows: []row{}}
}

type row struct {
	Severity diagnosis.Severity `json:"severity"`
	Cells    []string           `json:"cells"`
	Link     string             `json:"link,omitempty"` // of the first cell
}

type repairView struct {
	Left     uint64 `json:"left"` // chunks
	Text     string `json:"text"`
	Repaired string `json:"repaired"`

	Conversions []string `json:"conversions"`
}

type eventView struct {
	UnixMs  int64  `json:"unix_ms"`
	Level   string `json:"level"`
	Message string `json:"message"`
	Detail  string `json:"detail"`
	Count   uint64 `json:"count"`
}

func count[N int | uint32 | uint64](n N) string { return humanize.Comma(int64(n)) }

func newClusterView(found scan, a *pb.ActivityReply, filter string) *clusterView {
	s, in := found.status, found.inventory
	v := &clusterView{
		AgeSeconds: int(time.Since(found.began).Seconds()),
		Volumes:    volumes(in), Snapshots: snapshots(in), Schedules: schedules(in), DiskLoad: diskLoad(a.Chunkservers),
		Title: fmt.Sprintf("cluster %.8s · %s · %s", s.Cluster, cmp.Or(s.Security.GetMode(), "open"), s.Version),
		Facts: facts(s), Repair: repair(s), Masters: masters(s), Storage: storage(s.Nodes, filter),
		Policies: policies(s), Space: space(s.Space), Quotas: quotas(s.Quotas), Mirrors: mirrors(s.Mirrors), Clients: clients(s, a), Events: []eventView{},
	}
	for _, e := range a.Events[:min(len(a.Events), maxEvents)] {
		v.Events = append(v.Events, eventView{e.UnixMs, e.Level, e.Message, e.Detail, e.Count})
	}
	return v
}

func facts(s *pb.StatusReply) []fact {
	var up, expected int
	for _, n := range s.Nodes {
		if n.Alive {
			up++
		}
		if n.Alive || !diagnosis.Emptied(n) {
			expected++
		}
	}
	chunks := "replicas by default: " + count(s.Replicas)
	if c := s.Chunks.GetCoding(); c.GetCoded() > 0 {
		chunks = fmt.Sprintf("erasure-coded: %s, degraded: %s, lost: %s", count(c.Coded), count(c.Degraded), count(c.Lost))
	}
	space := fact{"Free space", "unknown", "chunkservers are awaited"}
	if s.Usable != nil {
		space.Value, space.Note = humanize.IBytes(s.Usable.FreeBytes), "of "+humanize.IBytes(s.Usable.TotalBytes)+" after replication"
	}
	return []fact{
		space,
		{"Chunkservers up", count(up) + " of " + count(expected), count(diagnosis.Writable(s)) + " taking new chunks"},
		{"Files", count(s.Files), "directories: " + count(s.Directories)},
		{"Chunks", count(diagnosis.Chunks(s)), chunks},
		{"Clients", count(len(s.Sessions)), "leases: " + count(s.Leases)},
		newestBackup(s),
	}
}

func newestBackup(s *pb.StatusReply) fact {
	takers := diagnosis.Backups(s)
	if s.StoredBackup != nil {
		takers = append(takers, &pb.MasterStatus{Backup: s.StoredBackup})
	}
	if len(takers) == 0 {
		return fact{"Last backup", "none", "none is scheduled"}
	}
	var newest *pb.BackupStatus
	for _, m := range takers {
		if m.Backup.File != "" && (newest == nil || m.Backup.AgeSeconds < newest.AgeSeconds) {
			newest = m.Backup
		}
	}
	if newest == nil {
		return fact{"Last backup", "none yet", "of the metadata"}
	}
	return fact{"Last backup", diagnosis.BackupAge(newest) + " ago", "of the metadata"}
}

func backupCell(b *pb.BackupStatus) (text string, severity diagnosis.Severity) {
	switch {
	case b.GetDir() == "":
		return "-", diagnosis.OK
	case b.Fault != "":
		return "failing", diagnosis.Warning
	case b.Overdue:
		return "overdue", diagnosis.Warning
	case b.File == "":
		return "none yet", diagnosis.OK
	}
	return diagnosis.BackupAge(b) + " ago", diagnosis.OK
}

func policies(s *pb.StatusReply) table {
	t := newTable("State", "Directories", "Policy", "Chunks", "Free space", "State")
	inUse := s.Policies.GetInUse()
	for _, use := range inUse[:min(len(inUse), maxPolicies)] {
		free := "unknown"
		if use.Usable != nil {
			free = humanize.IBytes(use.Usable.FreeBytes)
		}
		for _, tier := range use.Tiers {
			free += ", " + humanize.IBytes(tier.Usable.GetFreeBytes()) + " on " + tier.Label
		}
		state, severity := diagnosis.PolicyState(s, use)
		t.Rows = append(t.Rows, row{Severity: severity, Cells: []string{
			cmp.Or(strings.Join(use.Paths, ", "), "-"), proto.PolicyOf(use.Policy).String(), count(use.Chunks), free, state,
		}})
	}
	more(&t, len(inUse), "status")
	return t
}

func space(r *pb.SpaceReport) table {
	t := newTable("Stored", "Volume", "Files", "Snapshots", "Trash", "Deleting", "Stored")
	if r == nil {
		t.Note = "The master is still counting."
		return t
	}
	size := humanize.IBytes
	for _, v := range append([]*pb.VolumeSpace{r.All}, r.Volumes...) {
		t.Rows = append(t.Rows, row{Cells: []string{
			string(v.Path), size(v.FileBytes), size(v.SnapshotBytes), size(v.TrashBytes), size(v.DeletingBytes), size(v.StoredBytes),
		}})
	}
	t.Note = strings.Join(diagnosis.SpaceNotes(r), " ")
	return t
}

func quotas(s *pb.QuotaStatus) table {
	t := newTable("Used", "Volume", "Of", "Data", "Inodes", "Used")
	of := func(used, limit uint64, format func(uint64) string) string {
		if limit == 0 {
			return format(used)
		}
		return format(used) + " of " + format(limit)
	}
	for _, use := range s.GetFullest()[:min(len(s.GetFullest()), maxQuotas)] {
		a := use.Account
		percent, severity := diagnosis.QuotaFill(a)
		t.Rows = append(t.Rows, row{Severity: severity, Cells: []string{
			use.Path, diagnosis.QuotaSubject(a), of(a.Bytes, a.MaxBytes, humanize.IBytes), of(a.Inodes, a.MaxInodes, count), percent,
		}})
	}
	more(&t, int(s.GetQuotas()), "quota list")
	return t
}

// mirrors lists those that need attention first.
func mirrors(list []*pb.Mirror) table {
	t := newTable("State", "Volume", "Role", "Other end", "Lag", "State")
	for _, m := range list {
		state, severity := diagnosis.MirrorState(m)
		role, lag := "target", "-"
		if m.Role == pb.Mirror_SOURCE {
			role = "source"
		}
		if diagnosis.MirrorIsActive(m) {
			lag = diagnosis.MirrorLag(m)
		}
		t.Rows = append(t.Rows, row{Severity: severity, Cells: []string{m.Path, role, m.Peer, lag, state}})
	}
	slices.SortStableFunc(t.Rows, func(a, b row) int { return cmp.Compare(b.Severity, a.Severity) })
	t.Rows = t.Rows[:min(len(t.Rows), maxMirrors)]
	more(&t, len(list), "mirror status")
	return t
}

func repair(s *pb.StatusReply) repairView {
	r := s.Repair
	v := repairView{Left: diagnosis.ChunksToCopy(s), Text: diagnosis.RepairText(s), Conversions: append([]string{}, diagnosis.Conversions(s)...)}
	if v.Left = max(v.Left, r.GetWaiting()+r.GetActive()); r.GetRepaired() > 0 {
		v.Repaired = "Chunks copied under this leader: " + count(r.Repaired)
	}
	return v
}

func masters(s *pb.StatusReply) table {
	t := newTable("State", "Master", "Role", "State", "Lag", "Backup", "Version")
	for _, m := range s.Masters {
		backup, severity := backupCell(m.Backup)
		r := row{Severity: severity, Cells: []string{m.Address, m.Role, cmp.Or(m.Fault, "up"), count(m.Lag), backup, m.Version}}
		if !m.Reachable {
			r.Cells[2] = "unreachable"
		} else if m.Role != "leader" {
			r.Link = linkTo(m)
		}
		if !m.Reachable || m.Fault != "" {
			r.Severity = diagnosis.Warning
		}
		t.Rows = append(t.Rows, r)
	}
	return t
}

// clients lists the busiest sessions, and then idle ones.
func clients(s *pb.StatusReply, a *pb.ActivityReply) table {
	t := newTable("Operations", "Client", "Session", "Operations", "Read", "Written", "Open files", "Most frequent")
	idle := map[uint64]*pb.SessionStatus{}
	for _, session := range s.Sessions {
		idle[session.Session] = session
	}
	add := func(id uint64, client string, load *pb.Load) {
		if identity := idle[id].GetIdentity(); identity != "" {
			client += " (" + identity + ")"
		}
		var names []string
		for _, op := range load.GetByOperation()[:min(len(load.GetByOperation()), 3)] {
			names = append(names, op.Name)
		}
		t.Rows = append(t.Rows, row{Cells: []string{
			client, fmt.Sprint(id), rate(load.GetOperations()), byteRate(load.GetReadBytes()), byteRate(load.GetWrittenBytes()),
			count(idle[id].GetOpenFiles()), strings.Join(names, ", "),
		}})
		delete(idle, id)
	}
	for _, busy := range a.Sessions[:min(len(a.Sessions), maxClients)] {
		add(busy.Session, busy.Client, busy.Load)
	}
	for _, session := range s.Sessions {
		if idle[session.Session] != nil && len(t.Rows) < maxClients {
			add(session.Session, session.Client, nil)
		}
	}
	if len(idle) > 0 {
		t.Note = count(len(idle)) + " more; see 'distrifs sessions list'."
	} else if len(t.Rows) == 0 {
		t.Note = "No client is connected."
	}
	return t
}
