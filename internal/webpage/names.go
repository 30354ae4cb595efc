package webpage

import (
	"fmt"
	"slices"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

// Anybody who reaches the port sees the page of an open cluster. Whatever users have named appears
// there by its id, and a client by its host. The names are removed from the data before any text is
// made of that, so no table or verdict can let one through. A test lists the text that stays.

// volumeName stands for a volume's path. The root's gives nothing away.
func volumeName[T string | []byte](id uint32, path T) T {
	if len(path) == 0 || string(path) == "/" {
		return path
	}
	return T(fmt.Sprint("volume ", id))
}

// hideFault replaces an error, which may name files, by the command that shows it.
func hideFault(fault *string, command ...string) {
	if *fault != "" {
		*fault = "see 'distrifs " + printable.Words(command...) + "'"
	}
}

func hideSchedule(s *pb.SnapshotSchedule) {
	s.Path = volumeName(s.Volume, s.Path)
	hideFault(&s.Fault, "snapshot", "schedule")
}

// withoutNames returns a copy that names volumes and snapshots by their ids, and no other directory or file.
func (s scan) withoutNames() scan {
	s.status = protobuf.CloneOf(s.status)
	for _, use := range s.status.Policies.GetInUse() {
		use.Paths = slices.DeleteFunc(use.Paths, func(path string) bool { return path != "/" })
	}
	for _, job := range s.status.Policies.GetJobs() {
		job.Path = fmt.Append(nil, "the tree of job ", job.Id)
	}
	if space := s.status.Space; space != nil {
		for _, v := range append([]*pb.VolumeSpace{space.All}, space.Volumes...) {
			v.Path = volumeName(v.Id, v.Path)
		}
	}
	for _, use := range s.status.Quotas.GetFullest() {
		use.Path = volumeName(use.Volume, use.Path)
	}
	if m := s.status.MetadataMemory; m != nil {
		m.Path = volumeName(m.Volume, m.Path)
	}
	for _, m := range s.status.Mirrors {
		m.Path, m.Peer = volumeName(m.Volume, m.Path), fmt.Sprintf("volume %d of cluster %.8s", m.PeerVolume, m.PeerCluster)
		m.Holder = diagnosis.ClientHost(m.Holder)
		m.Round = make([]byte, min(len(m.Round), 1)) // the page asks only whether there is one
		hideFault(&m.Fault, "mirror", "status")
	}
	for _, session := range s.status.Sessions {
		session.Client = diagnosis.ClientHost(session.Client)
	}
	for _, schedule := range s.status.FailingSchedules {
		hideSchedule(schedule)
	}

	in := &s.inventory
	in.Volumes, in.Snapshots, in.Schedules = slices.Clone(in.Volumes), slices.Clone(in.Snapshots), slices.Clone(in.Schedules)
	for i, v := range in.Volumes {
		in.Volumes[i].Path = volumeName(v.ID, v.Path)
	}
	for i, snapshot := range in.Snapshots {
		in.Snapshots[i].Volume = volumeName(snapshot.VolumeID, snapshot.Volume)
		in.Snapshots[i].Name = fmt.Sprint("snapshot ", snapshot.ID)
	}
	for i, schedule := range in.Schedules {
		in.Schedules[i] = protobuf.CloneOf(schedule)
		hideSchedule(in.Schedules[i])
	}
	return s
}

func activityWithoutNames(a *pb.ActivityReply) *pb.ActivityReply {
	a = protobuf.CloneOf(a)
	for _, e := range a.Events {
		if e.HasPaths {
			e.Detail = "'distrifs events' shows the details, which may have users' names"
		}
	}
	for _, session := range a.Sessions {
		session.Client = diagnosis.ClientHost(session.Client)
	}
	return a
}

func locksWithoutNames(list *pb.ListLocksReply) *pb.ListLocksReply {
	list = protobuf.CloneOf(list)
	for _, l := range list.GetLocks() {
		l.Path, l.ProcessName, l.Client = nil, "", diagnosis.ClientHost(l.Client)
	}
	return list
}
