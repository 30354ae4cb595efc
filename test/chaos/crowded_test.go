package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

const (
	reserveBytes = diskBytes / 10
	bookkeeping  = 256 << 10 // what a chunkserver may write beside replicas
)

func (s *stage) freeBytes(p *cluster.Process) int64 {
	var st syscall.Statfs_t
	if err := syscall.Statfs(p.Dir, &st); err != nil {
		s.t.Fatal(err)
	}
	return int64(st.Bavail) * st.Bsize
}

// crowdDisks loses a chunkserver when all disks are nearly full. Repair must pause and leave the
// reserves, in which a write then succeeds. The workers stand still, as they may use them too.
func crowdDisks(s *stage, f fault) {
	victim, filler := s.c.Chunkservers[f.server], func(p *cluster.Process) string { return filepath.Join(p.Dir, "filler") }
	s.say("nearly fill all disks, and kill -9 %s", victim.Name)
	resumePrograms := s.pausePrograms()
	for _, job := range s.jobs {
		job.Signal(syscall.SIGSTOP)
	}
	resumeFeatures := s.pauseFeatures()
	mount := s.c.Mounts[0].Path
	s.c.Shell(mount, fmt.Sprintf("head -c %d /dev/urandom >crowd", 48*chunkSize))
	for _, m := range s.c.Mounts[:2] {
		s.c.Shell(s.dir, "sync "+m.Path)
	}
	s.until("nothing is being copied", s.repairIs(func(r *pb.RepairStatus) bool { return r.Active+r.Waiting == 0 }))
	s.until("nothing is being deleted", func() error {
		reply, err := s.c.Status()
		if n := reply.GetChunks().GetToDelete(); n > 0 {
			return fmt.Errorf("%d chunks are to be deleted", n)
		}
		return err
	})
	for _, p := range s.c.Chunkservers {
		if err := os.WriteFile(filler(p), make([]byte, max(0, s.freeBytes(p)-reserveBytes-3*chunkSize/2)), 0o600); err != nil {
			s.t.Fatal(err)
		}
	}
	s.until("the master knows how full the disks are", func() error {
		reply, err := s.c.Status()
		for _, node := range reply.GetNodes() {
			if node.FreeBytes > 2*reserveBytes {
				err = fmt.Errorf("%s has %d bytes free for the master", node.Address, node.FreeBytes)
			}
		}
		return err
	})
	s.halts = append(s.halts, time.Now())
	victim.Kill()
	s.until("repair has paused", s.repairIs(func(r *pb.RepairStatus) bool { return r.Paused > 0 }))
	s.hold(f.hold)
	for _, p := range s.c.Chunkservers {
		if free := s.freeBytes(p); free < reserveBytes-bookkeeping {
			s.t.Fatalf("background work left %s %d bytes of a reserve of %d", p.Name, free, reserveBytes)
		}
	}
	s.c.Shell(mount, fmt.Sprintf("dd if=/dev/urandom of=crowd bs=%d count=8 oflag=append conv=notrunc,fsync status=none && rm crowd", chunkSize))
	s.say("repair has left the reserves; make room, and start %s", victim.Name)
	for _, p := range s.c.Chunkservers {
		if err := os.Remove(filler(p)); err != nil {
			s.t.Fatal(err)
		}
	}
	for _, job := range s.jobs {
		job.Signal(syscall.SIGCONT)
	}
	resumeFeatures()
	resumePrograms()
	s.launch(victim)
}

// repairIs returns a probe that is nil when the status of repair is as wanted.
func (s *stage) repairIs(wanted func(*pb.RepairStatus) bool) func() error {
	return func() error {
		reply, err := s.c.Status()
		if r := reply.GetRepair(); err == nil && !wanted(r) {
			return errors.New("repair: " + r.String())
		}
		return err
	}
}
