package chaos

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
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

func fillerOf(p *cluster.Process) string { return filepath.Join(p.Dir, "filler") }

// leaveFree grows or shrinks a file on each chunkserver's disk until so many bytes are free.
func (s *stage) leaveFree(bytes int64) {
	for _, p := range s.c.Chunkservers {
		f, err := os.OpenFile(fillerOf(p), os.O_WRONLY|os.O_CREATE, 0o600)
		expect.NoError(s.t, err)
		info, err := f.Stat()
		expect.NoError(s.t, err)
		size := max(1, info.Size()+s.freeBytes(p)-bytes)
		expect.NoError(s.t, errors.Join(f.Truncate(size), syscall.Fallocate(int(f.Fd()), 0, 0, size), f.Close()))
	}
}

// crowdDisks loses a chunkserver when all disks are nearly full. Repair must pause and leave the
// reserves, in which a write then succeeds. All writers stand still, as they may use them too.
func crowdDisks(s *stage, f fault) {
	victim, writers := s.c.Chunkservers[f.server], append(slices.Clone(s.jobs), s.shots.relay)
	s.say("nearly fill all disks, and kill -9 %s", victim.Name)
	resumePrograms := s.pausePrograms()
	for _, job := range writers {
		job.Signal(syscall.SIGSTOP)
	}
	resumeFeatures := s.pauseFeatures()
	mount := s.c.Mounts[0].Path
	s.c.Shell(mount, fmt.Sprintf("head -c %d /dev/urandom >crowd", 48*chunkSize))
	for _, m := range s.c.Mounts[:2] {
		s.c.Shell(s.dir, "sync "+m.Path)
	}
	s.until("nothing is being copied", s.repairIs(func(r *pb.RepairStatus) bool { return r.Active+r.Waiting == 0 }))
	// A conversion can fall due at any time, and is placed by the last reports. So the disks are first
	// made too full for it: afterwards the master never believes in more space than there is.
	s.until("the master knows that the disks are full, and nothing is being copied or deleted", func() error {
		s.leaveFree(reserveBytes / 2)
		reply, err := s.c.Status()
		for _, node := range reply.GetNodes() {
			if node.FreeBytes >= reserveBytes {
				return fmt.Errorf("%s has %d bytes free for the master", node.Address, node.FreeBytes)
			}
		}
		if copies, deletions := reply.GetRepair().GetActive(), reply.GetChunks().GetToDelete(); copies > 0 || deletions > 0 {
			return fmt.Errorf("%d chunks are being copied, and %d are to be deleted", copies, deletions)
		}
		return err
	})
	s.leaveFree(reserveBytes + 3*chunkSize/2)
	s.halts = append(s.halts, time.Now())
	victim.Kill()
	s.until("repair has paused", s.repairIs(func(r *pb.RepairStatus) bool { return strings.Contains(r.PauseReason, "repair") }))
	s.hold(f.hold)
	for _, p := range s.c.Chunkservers {
		if free := s.freeBytes(p); free < reserveBytes-bookkeeping {
			s.t.Fatalf("background work left %s %d bytes of a reserve of %d", p.Name, free, reserveBytes)
		}
	}
	s.c.Shell(mount, fmt.Sprintf("dd if=/dev/urandom of=crowd bs=%d count=8 oflag=append conv=notrunc,fsync status=none && rm crowd", chunkSize))
	s.say("repair has left the reserves; make room, and start %s", victim.Name)
	for _, p := range s.c.Chunkservers {
		if err := os.Remove(fillerOf(p)); err != nil {
			s.t.Fatal(err)
		}
	}
	for _, job := range writers {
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
