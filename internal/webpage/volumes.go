package webpage

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// MaxRows bounds each list of an Inventory, and that of the locks.
const MaxRows = 25

// Inventory lists the largest volumes, the newest snapshots and the schedules, failing ones first.
type Inventory struct {
	Volumes   []Volume
	Snapshots []Snapshot
	Schedules []*pb.SnapshotSchedule

	AllVolumes, AllSnapshots, AllSchedules int
}

// Volume is a row of the table of volumes.
type Volume struct {
	ID           uint32
	Path         string
	Files, Bytes uint64
	Snapshots    int
	TrashKeep    time.Duration
}

// Snapshot is a row of the table of snapshots.
type Snapshot struct {
	ID           uint64
	VolumeID     uint32
	Volume, Name string
	Rule         string // as in pb.SnapshotEntry.Schedule
	Age          time.Duration
}

// more is the note below a table that lacks rows.
func more(t *table, all int, command string) {
	if all > len(t.Rows) {
		t.Note = count(all-len(t.Rows)) + " more; see 'distrifs " + printable.Words(strings.Fields(command)...) + "'."
	}
}

// age rounds down to the largest unit, so that a table seldom changes while it is being read.
func age(d time.Duration) string {
	units := []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second}
	i := slices.IndexFunc(units, func(unit time.Duration) bool { return d >= 2*unit || unit == time.Second })
	return count(int(max(d, 0)/units[i])) + " " + []string{"days", "h", "min", "s"}[i]
}

func volumes(in Inventory) table {
	t := newTable("Data", "Volume", "Data", "Files", "Snapshots", "Trash")
	for _, v := range in.Volumes {
		trash := "off"
		if v.TrashKeep > 0 {
			trash = "keeps " + proto.FormatDuration(v.TrashKeep)
		}
		t.Rows = append(t.Rows, row{Cells: []string{v.Path, humanize.IBytes(v.Bytes), count(v.Files), count(v.Snapshots), trash}})
	}
	more(&t, in.AllVolumes, "volume list")
	return t
}

func snapshots(in Inventory) table {
	t := newTable("Age", "Snapshot", "Volume", "Age", "Taken by")
	for _, s := range in.Snapshots {
		by := "the schedule " + s.Rule
		if s.Rule == "" || s.Rule == "mirror" {
			by = "a " + cmp.Or(s.Rule, "user")
		}
		t.Rows = append(t.Rows, row{Cells: []string{s.Name, s.Volume, age(s.Age), by}})
	}
	more(&t, in.AllSnapshots, "snapshot list")
	return t
}

func schedules(in Inventory) table {
	t := newTable("State", "Volume", "Every", "Keeps", "State")
	for _, s := range in.Schedules {
		every := proto.FormatDuration(time.Duration(s.EverySeconds) * time.Second)
		if s.At != "" {
			every += " at " + s.At + " " + s.Zone
		}
		r := row{Cells: []string{s.Path, every, count(s.Keep), "active"}}
		if s.Fault != "" {
			r.Severity, r.Cells[3] = diagnosis.Warning, "failing: "+s.Fault
		}
		t.Rows = append(t.Rows, r)
	}
	more(&t, in.AllSchedules, "snapshot schedule")
	return t
}
