package upgrade

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// The third master has moved and was replaced by a new one at its old address, while --renumber stayed
// in the settings. The files "renumbered" keep the new one from moving too. The record "memory" has the
// size of each master, in a checkpoint and in the log.
const (
	groupArchive   = "testdata/levels/17-group.tar.gz"
	movedAddress   = "10.77.3.2:9421"
	recordedMemory = 256 << 20
)

var levelGroupLayout = layout{name: "group", chunkSize: 1 << 20, isolated: true, group: true}

func TestEachLevelOfAGroupOpensWhole(t *testing.T) {
	cluster.NeedsRoot(t, "for network namespaces")
	t.Parallel()
	if _, err := os.Stat(groupArchive); os.IsNotExist(err) && *recordLevels {
		t.Run("record", func(t *testing.T) {
			capped := levelGroupLayout
			capped.memoryCap = recordedMemory
			blankSite(t, capped).recordGroup()
		})
	}
	s := unpackedSite(t, levelGroupLayout, groupArchive)
	s.renumberThird()
	for _, p := range slices.Concat(s.Masters[:2], s.Chunkservers) {
		p.Launch()
	}
	s.wantSmallest(s.Masters[2].Address) // which is down, so only the log tells
	s.Masters[2].Launch()
	s.WaitMasters()
	s.wantLevel(17)
	if out := s.Tool("masters").Must(); strings.Contains(out, movedAddress) {
		t.Errorf("the new master has moved:\n%s", out)
	}
	if out := s.Tool("ls", ":/").Must(); out != "checkpointed\nlogged\n" {
		t.Errorf("the root has %q", out)
	}
}

func (s *site) renumberThird() {
	for _, p := range s.Masters {
		p.Args = append(slices.Clip(p.Args), "--renumber", s.Masters[2].Address+"="+movedAddress)
	}
}

func (s *site) wantSmallest(address string) {
	s.t.Helper()
	cluster.Until(s.t, cluster.StartLimit, "the leader knows the smallest master", func() error {
		status, err := s.Status()
		if got := status.GetMetadataMemory(); got.GetMaster() != address || got.GetMasterBytes() != recordedMemory {
			return fmt.Errorf("it reports %v (%v)", got, err)
		}
		return nil
	})
}

func (s *site) recordGroup() {
	s.Master.Args = append(s.Master.Args, "--initial-feature-level", "17", "--lease-time", "2s", "--dead-after", "4s")
	s.Restart()
	s.WaitMasters()
	s.Tool("mkdir", ":/checkpointed").Must()
	s.Shell(s.Dir, "sleep 3") // the leader logs the record within a second; the test fails without it
	s.Stop()

	s.renumberThird()
	third := s.Masters[2]
	address, args := third.Address, third.Args
	third.Address, third.Args = movedAddress, append(slices.Clip(args), "--listen", movedAddress)
	s.Restart()
	s.WaitMasters()
	s.Tool("masters", "remove", movedAddress).Must()
	third.Wait(cluster.StopLimit)

	expect.NoError(s.t, os.RemoveAll(third.Dir))
	third.Address, third.Args = address, args
	third.Launch()
	s.WaitMasters()
	s.Tool("mkdir", ":/logged").Must()
	s.Shell(s.Dir, "sleep 3")
	for _, p := range s.Masters {
		p.Kill()
	}
	s.Stop()
	s.Shell(s.Dir, `ls master{,-1,-2}/renumbered; grep -q memory master/checkpoint-*
		tar --numeric-owner --sort=name -cS master master-? chunkserver-? | gzip -9n >data.tar.gz`)
	s.Command(".", "cp", s.path("data.tar.gz"), groupArchive).Must()
}
