package volumes

import (
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/cluster"
)

// copyRange defines what mv does across a boundary from coreutils 9 on.
const copyRange = `copy() { python3 -c '
import os, sys
source, target = os.open(sys.argv[1], os.O_RDONLY), os.open(sys.argv[2], os.O_WRONLY | os.O_CREAT, 0o644)
while os.copy_file_range(source, target, 1 << 30): pass
os.fsync(target)' "$@"; }
`

func TestCopiesAcrossABoundaryShareData(t *testing.T) {
	cluster.NeedsProgram(t, "python3")
	s := newScene(t, cluster.Options{Chunkservers: 1, Secure: true})
	m := s.Mount()
	s.Shell(m.Path, "mkdir -p limited tenant/inner readers; head -c 3M /dev/urandom >f; sync f")
	sum := s.Shell(m.Path, "md5sum <f")
	s.says("quota set :/limited --bytes 5M --total 5M")
	s.says("volume create :/tenant/inner")
	s.Join("tenant", auth.RoleClient, &pb.Export{Path: "/tenant"})
	s.Join("readers", auth.RoleClient, &pb.Export{Path: "/readers", ReadOnly: true})

	s.Shell(m.Path, copyRange+"copy f readers/f; copy readers/f limited/f; copy limited/f tenant/inner/f; copy tenant/inner/f tenant/f; rm f")
	s.awaitChunks(3)
	if used := s.used(":/limited").Bytes; used != 3<<20 {
		t.Errorf("the quota counts %d bytes of a shared copy of 3 MiB", used)
	}
	s.Shell(m.Path, copyRange+"copy tenant/f outside") // the tenant may have write tokens for its chunks
	s.awaitChunks(6)

	s.says("snapshot create :/limited s")
	s.Shell(m.Path, "rm limited/f; for f in readers/f tenant/inner/f; do echo x | dd of=$f conv=notrunc,fsync status=none; done")
	for _, name := range []string{"limited/.snapshots/s/f", "tenant/f", "outside"} {
		if got := s.Shell(m.Path, "md5sum <"+name); got != sum {
			t.Errorf("%s has changed with its copies", name)
		}
	}
	s.exceeds(m.Path, copyRange+"copy outside limited/second") // the snapshot counts in the total
	s.says("fsck")
}

func TestLastUseOfABoundarySaysHowToRemoveIt(t *testing.T) {
	s := newScene(t, cluster.Options{Chunkservers: 1})
	s.says("mkdir :/v")
	for _, step := range []struct {
		command string
		last    bool
	}{
		{"snapshot create :/v a", false},
		{"snapshot create :/v b", false},
		{"snapshot delete :/v a", false},
		{"snapshot delete :/v b", true},
		{"quota set :/v --bytes 1G --inodes 100", false},
		{"snapshot create :/v c", false},
		{"snapshot delete :/v c", false},
		{"quota set :/v --bytes none", false},
		{"quota set :/v --inodes none", true},
		{"trash set :/v --keep 1d", false},
		{"trash set :/v --keep 0", true},
		{"snapshot create :/ d", false},
		{"snapshot delete :/ d", false},
	} {
		if out := s.says(step.command); strings.Contains(out, "distrifs volume dissolve") != step.last {
			t.Errorf("%s, the last use: %v; it says %q", step.command, step.last, out)
		}
	}
}
