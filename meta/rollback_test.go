package meta

import (
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// rollback is a group whose m1 alone has some committed files: m2 has gone back to an image of its
// disk, and m3 was down. All three are stopped.
type rollback struct {
	*masters
	disks map[string]disk.FS
}

const lostFiles = 10

// withRollback holds elections among m1 and m2 after the image.
func withRollback(t *testing.T, elections int, test func(rollback)) {
	withMasters(t, 3, func(g *masters) {
		g.create("m1:1", "old", 2)
		if _, err := g.running["m1:1"].store.Propose(&state.RaiseFeatureLevel{Level: proto.SupportedLevels().Max}); err != nil {
			g.t.Fatal(err)
		}
		time.Sleep(3 * time.Second)
		r := rollback{g, map[string]disk.FS{"m2:1": g.image("m2:1"), "m3:1": g.stop("m3:1")}}
		for range elections {
			g.start(Config{Advertise: "m1:1", FS: g.stop("m1:1")})
			time.Sleep(3 * time.Second)
		}
		g.create(g.leader(), "lost", lostFiles)
		time.Sleep(2 * time.Second)
		r.disks["m1:1"] = g.image("m1:1")
		g.stop("m1:1")
		g.stop("m2:1")
		test(r)
	})
}

func (g *masters) image(address string) disk.FS {
	return g.running[address].cfg.FS.(*disk.Mem).CrashClone(0)
}

func (g *masters) leader() string {
	g.t.Helper()
	for address, m := range g.running {
		if m.node.Leadership() != nil {
			return address
		}
	}
	g.t.Fatal("there is no leader")
	return ""
}

func (g *masters) create(leader, prefix string, count int) {
	g.t.Helper()
	for i := range count {
		name := fmt.Appendf(nil, "%s%d", prefix, i)
		if _, err := g.running[leader].store.Propose(&state.Make{Parent: proto.RootInode, Name: name, Mode: posix.TypeRegular}); err != nil {
			g.t.Fatal(err)
		}
	}
}

func (r rollback) boot(cfg Config, addresses ...string) {
	for _, address := range addresses {
		cfg.Advertise, cfg.FS = address, r.disks[address]
		r.start(cfg)
	}
	time.Sleep(5 * time.Second)
}

// wantLostFilesIn checks what a restore from m1 would give.
func (r rollback) wantLostFilesIn(source string) {
	r.t.Helper()
	if got := must[*state.State](r.t)(store.Load(r.disks["m1:1"], source)).Stats().Files; got != lostFiles+2 {
		r.t.Errorf("%s has %d files, want %d", source, got, lostFiles+2)
	}
}

func TestOldCopyOfAMasterErasesNothing(t *testing.T) {
	// After one election the lost history and the new one share a term, and after more it has the higher.
	for elections := range 4 {
		for _, newFiles := range []int{0, 3 * lostFiles} {
			t.Run(fmt.Sprintf("%d elections, %d new files", elections, newFiles), func(t *testing.T) {
				withRollback(t, elections, func(r rollback) {
					r.boot(Config{RetainBytes: int64(newFiles)}, "m2:1", "m3:1") // with new files, m1 needs a snapshot
					r.create(r.leader(), "new", newFiles)
					time.Sleep(2 * time.Second)
					r.boot(Config{}, "m1:1")
					if elections == 0 { // the verdict outlasts a failover
						leader := r.leader()
						r.disks[leader] = r.stop(leader)
						r.boot(Config{}, leader)
					}
					var reasons string
					for address, m := range r.running {
						if m.Ready() == nil && m.node.Leadership() != nil {
							r.t.Errorf("%s serves", address)
						}
						reasons += m.notServing().Error()
						m.whileLeading(func(t *term) { reasons += t.freshness.StaleReason() })
					}
					if !strings.Contains(reasons, "at m1:1") || !strings.Contains(reasons, "distrifs restore") {
						r.t.Errorf("the masters say %q", reasons)
					}
					r.stop("m1:1")
					r.wantLostFilesIn("/master")
				})
			})
		}
	}
}

// withUnstoredCommit cuts the power of m1 before it knows durably that any lost record is committed.
func withUnstoredCommit(t *testing.T, test func(rollback)) {
	withMasters(t, 3, func(g *masters) {
		time.Sleep(3 * time.Second)
		g.create("m1:1", "old", 2)
		time.Sleep(300 * time.Millisecond)
		r := rollback{g, map[string]disk.FS{"m2:1": g.image("m2:1"), "m3:1": g.image("m3:1")}}
		g.create("m1:1", "lost", lostFiles)
		r.disks["m1:1"] = g.image("m1:1")
		for address := range r.disks {
			g.stop(address)
		}
		r.boot(Config{}, "m2:1", "m3:1")
		test(r)
	})
}

func TestDiscardedTailCanBeRestored(t *testing.T) {
	withUnstoredCommit(t, func(r rollback) {
		r.boot(Config{}, "m1:1")
		for i := range 4 { // more checkpoints than are usually kept
			r.create(r.leader(), fmt.Sprint("new", i), 1)
			time.Sleep(time.Second)
			if err := r.running["m1:1"].store.Group().Checkpoint(r.t.Context()); err != nil {
				r.t.Fatal(err)
			}
		}
		r.stop("m1:1")
		for _, entry := range must[[]fs.DirEntry](r.t)(r.disks["m1:1"].ReadDir("/master")) {
			if wal.IsDiscardedTail(entry.Name()) {
				r.wantLostFilesIn("/master/" + entry.Name())
				return
			}
		}
		r.t.Error("the records were not kept")
	})
}

func TestStaleLeaderOverwritesNoLog(t *testing.T) {
	withUnstoredCommit(t, func(r rollback) {
		leader := r.running[r.leader()]
		leader.node.MarkStale(leader.node.Leadership().Term)
		r.boot(Config{}, "m1:1")
		if list, _ := leader.List(r.t.Context(), nil); !strings.Contains(list.Masters[0].Fault, "records that the leader lacks") {
			r.t.Errorf("the list is %v", list)
		}
		r.stop("m1:1")
		r.wantLostFilesIn("/master")
	})
}
