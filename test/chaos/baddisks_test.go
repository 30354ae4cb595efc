package chaos

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

// killDisk has a disk answer EIO, first to a running chunkserver and then to one that starts.
func killDisk(s *stage, f fault) {
	s.withSecondDisk(f, func(p *cluster.Process, disk *cluster.FaultyDisk) {
		s.say("the second disk of %s dies", p.Name)
		disk.Become(cluster.FailingDisk)
		s.untilDisk(disk, "has failed", (*pb.DiskStatus).GetFailed)
		s.hold(f.hold)
		s.killAll([]*cluster.Process{p}, 0)
		s.untilDisk(disk, "is reported as missing", (*pb.DiskStatus).GetFailed)
	})
}

// hangDisk has a chunkserver report to a new master while one of its disks hangs.
func hangDisk(s *stage, f fault) {
	s.withSecondDisk(f, func(p *cluster.Process, disk *cluster.FaultyDisk) {
		s.say("the second disk of %s hangs", p.Name)
		hangs := make(chan struct{})
		defer close(hangs)
		disk.Become(cluster.HangingDisk(hangs))
		s.untilDisk(disk, "is out of service", (*pb.DiskStatus).GetSick)
		killMaster(s, f)
		s.untilDisk(disk, "is reported to the new master", (*pb.DiskStatus).GetSick)
	})
}

// withSecondDisk gives a chunkserver another disk for one fault. The disk then recovers, and is
// finally pulled, because the other faults and checks expect one directory per server.
func (s *stage) withSecondDisk(f fault, during func(*cluster.Process, *cluster.FaultyDisk)) {
	p := s.c.Chunkservers[f.server]
	disk := s.c.FaultyDisk(fmt.Sprintf("disk-%x", f.seed), 2*diskBytes) // most new chunks go to the larger one
	restart := func(args []string) {
		p.Args = args
		s.killAll([]*cluster.Process{p}, 0)
	}
	args := p.Args
	s.say("%s gets a second disk", p.Name)
	restart(slices.Concat(args, []string{"--dir", disk.Path}))
	s.untilDisk(disk, "holds replicas", func(d *pb.DiskStatus) bool { return d.Replicas > 0 })
	s.until("nothing is missing", s.whole)
	during(p, disk)
	s.say("the disk works again")
	disk.Become(cluster.NoFault)
	s.until("the disk is back in service", s.whole)
	s.say("the disk is pulled")
	restart(args)
	dirs, _ := filepath.Glob(filepath.Join(disk.Behind, "*")) // the pattern is valid
	for _, dir := range dirs {                                // they take memory
		if err := os.RemoveAll(dir); err != nil {
			s.t.Fatal(err)
		}
	}
}

// untilDisk waits until a chunkserver has finished its report, and shows the disk in some state.
func (s *stage) untilDisk(disk *cluster.FaultyDisk, what string, is func(*pb.DiskStatus) bool) {
	s.t.Helper()
	s.until("the disk "+what, func() error {
		reply, err := s.c.Status()
		if err != nil {
			return err
		}
		for _, node := range reply.Nodes {
			for _, d := range node.Disks {
				if node.Alive && !node.Reporting && d.Path == disk.Path && is(d) {
					return nil
				}
			}
		}
		return fmt.Errorf("no chunkserver says that the disk %s", what)
	})
}
