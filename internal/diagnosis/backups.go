package diagnosis

import (
	"fmt"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Backups returns the masters that take scheduled backups.
func Backups(s *pb.StatusReply) []*pb.MasterStatus {
	takers := filter(s.Masters, func(m *pb.MasterStatus) bool { return m.Backup != nil })
	if len(takers) == 0 && s.Backup != nil && s.Backup.Dir+s.Backup.Fault != "" { // an older leader knows only its own
		return []*pb.MasterStatus{{Address: s.Address, Reachable: true, Backup: s.Backup}}
	}
	return takers
}

// BackupAge gives the age of the newest backup, rounded down to a unit that suits it.
func BackupAge(b *pb.BackupStatus) string {
	switch age := b.AgeSeconds; {
	case age < 120:
		return fmt.Sprint(age, " s")
	case age < 2*3600:
		return fmt.Sprint(age/60, " min")
	case age < 48*3600:
		return fmt.Sprint(age/3600, " h")
	default:
		return fmt.Sprint(age/(24*3600), " days")
	}
}

func (j *judge) backups() {
	if fault := j.StoredBackup.GetFault(); fault != "" {
		j.add(Warning, "backup_not_stored", fmt.Sprintf("The chunkservers keep failing to store a backup of the metadata: %.300s", fault),
			"Free space on their disks, or add some. Until then, take backups with 'distrifs backup'.")
	}
	for _, m := range Backups(j.StatusReply) {
		switch b := m.Backup; {
		case !m.Reachable: // that is the problem, and its last report is old
		case b.Fault != "":
			j.add(Warning, "backup_failed", fmt.Sprintf("The scheduled backup of master %s failed: %.300s", m.Address, b.Fault),
				fmt.Sprintf("Make %.300s writable, with enough free space.", b.Dir))
		case b.Overdue:
			last := "it has none"
			if b.File != "" {
				last = "its newest is " + BackupAge(b) + " old"
			}
			every := proto.FormatDuration(time.Duration(b.IntervalSeconds) * time.Second)
			j.add(Warning, "backup_overdue", fmt.Sprintf("Master %s should take a backup every %s, but %s.", m.Address, every, last),
				fmt.Sprintf("Check that %.300s responds, and that the master keeps up with the leader.", b.Dir))
		}
	}
}
