package diagnosis

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dustin/go-humanize"

	"github.com/distrifs/distrifs/proto/pb"
)

// LacksSpace reports whether a verdict on the status may advise making space, which is better done
// with StatusReply.Space.
func LacksSpace(s *pb.StatusReply) bool {
	return isLow(s.Usable) || s.Repair.GetPaused() > 0 || slices.ContainsFunc(s.Nodes, hasFullDisk) ||
		slices.ContainsFunc(s.Policies.GetInUse(), func(p *pb.PolicyInUse) bool { return isLow(p.Usable) })
}

// ForeignBytes returns what the disks hold beside the cluster's data. It is negative where reflinks
// or compression save more than that, or while a chunkserver is down.
func ForeignBytes(r *pb.SpaceReport) int64 {
	return int64(r.Disks.GetUsedBytes()) - int64(r.Disks.GetUnlinkingBytes()) - int64(r.All.GetStoredBytes())
}

// holder is one thing that takes space.
type holder struct {
	takes, advice string
	bytes         func(*pb.VolumeSpace) uint64
}

var holders = []holder{
	{"Files take", "Delete files; 'distrifs du' finds the largest.", (*pb.VolumeSpace).GetFileBytes},
	{"Snapshots take", "Delete the oldest; 'distrifs snapshot list' shows which volumes have them.", func(v *pb.VolumeSpace) uint64 {
		return v.GetSnapshotBytes() + v.GetTrashInSnapshotsBytes()
	}},
	{"The trash takes", "It gives way to writes and repair, or at once with 'distrifs trash purge'.", func(v *pb.VolumeSpace) uint64 {
		return v.GetTrashBytes() - v.GetTrashInSnapshotsBytes()
	}},
	{"Pending deletions take", "Close the removed files that programs have open.", (*pb.VolumeSpace).GetDeletingBytes},
}

// makeSpace names what holds at least a tenth of the data, the largest first, and how to free it.
func (j *judge) makeSpace() string {
	if j.Space == nil {
		return "Delete files, snapshots or trash, or add disks or chunkservers; 'distrifs space' shows what takes the space."
	}
	all := j.Space.All
	var advice []string
	if foreign := ForeignBytes(j.Space); foreign > int64(all.GetStoredBytes()) {
		advice = append(advice, fmt.Sprintf("%s of raw disk space is not the cluster's data.", humanize.IBytes(uint64(foreign))))
	}
	data := all.GetFileBytes() + all.GetSnapshotBytes() + all.GetTrashBytes() + all.GetDeletingBytes()
	for _, h := range slices.SortedStableFunc(slices.Values(holders), func(a, b holder) int { return cmp.Compare(b.bytes(all), a.bytes(all)) }) {
		if bytes := h.bytes(all); bytes > 0 && bytes >= data/10 {
			advice = append(advice, fmt.Sprintf("%s %s%s. %s", h.takes, humanize.IBytes(bytes), j.mostIn(h), h.advice))
		}
	}
	return strings.Join(append(advice, "You can also add disks or chunkservers. 'distrifs space' has the details."), " ")
}

// mostIn names the smallest volume that has over half of a holder's data.
func (j *judge) mostIn(h holder) (where string) {
	least := h.bytes(j.Space.All)
	for _, v := range j.Space.Volumes {
		if bytes := h.bytes(v); bytes > h.bytes(j.Space.All)/2 && bytes <= least {
			least, where = bytes, fmt.Sprintf(", mostly in %.300q", v.Path)
		}
	}
	return where
}

// SpaceNotes are the sentences below the table of a report.
func SpaceNotes(r *pb.SpaceReport) (notes []string) {
	size := humanize.IBytes
	if r.GetMore() > 0 {
		notes = append(notes, counted(uint64(r.More), "smaller volume is", "smaller volumes are")+" not shown.")
	}
	if both := r.GetAll().GetTrashInSnapshotsBytes(); both > 0 {
		notes = append(notes, fmt.Sprintf("Snapshots have %s of the trash too, so a purge would not free that.", size(both)))
	}
	d := r.GetDisks()
	if d == nil {
		return notes
	}
	parts := size(r.All.StoredBytes) + " stored"
	if d.UnlinkingBytes > 0 {
		parts += ", " + size(d.UnlinkingBytes) + " being deleted"
	}
	if other := ForeignBytes(r); other >= 0 {
		parts += ", and " + size(uint64(other)) + " of other files and overhead"
	} else {
		parts += ", less " + size(uint64(-other)) + " that reflinks, compression or holes save, or that is on chunkservers that are down"
	}
	return append(notes, fmt.Sprintf("The disks use %s of %s: %s.", size(d.UsedBytes), size(d.TotalBytes), parts))
}
