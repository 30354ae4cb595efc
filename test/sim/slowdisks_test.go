package sim

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/proto"
)

const slowSync = 200 * time.Millisecond

// filer is a scene in which one client makes small files.
type filer struct {
	*scene
	m *mount
}

func stageFiler(t *testing.T, of shape, act func(f filer)) {
	stageIn(t, of, func(s *scene) { act(filer{s, s.mount()}) })
}

// work makes a synced file every second, and calls each after it.
func (f filer) work(lasts time.Duration, each ...func()) {
	f.Helper()
	for end := time.Now().Add(lasts); time.Now().Before(end); time.Sleep(time.Second) {
		file := f.newFile(f.m, proto.RootInode, f.c.uniqueName("file"))
		f.write(file, 'a', 100, 0)
		f.must(file.Sync(f.Context()))
		f.must(file.Close())
		for _, call := range each {
			call()
		}
	}
}

func (f filer) slowDisks() string {
	return problem(diagnosis.Of(f.c.leaderStatus(), time.Now()), "sick_disks")
}

func (f filer) wantNoSlowDisk() {
	f.Helper()
	if named := f.slowDisks(); named != "" {
		f.Fatal(named)
	}
}

func (f filer) wantComplete() {
	f.Helper()
	if chunks := f.c.leaderStatus().Chunks; chunks.UnderReplicated+chunks.Missing+chunks.Misplaced != 0 {
		f.Fatalf("chunks %v", chunks)
	}
}

func (m *machine) filesIn(dir string) []string { return chunkFiles(m.view(nil).disk, dir) }

func TestSlowDiskIsAvoidedUntilItRecovers(t *testing.T) {
	stageFiler(t, shape{chunkservers: layouts[0]}, func(f filer) {
		slow := f.c.chunks[0]
		f.work(20 * time.Second)
		slow.limits.speed.set(slowSync, true)
		f.work(70*time.Second, f.wantComplete)
		if named := f.slowDisks(); !strings.Contains(named, "1 disk is slow") || !strings.Contains(named, slow.name) {
			f.Fatalf("health says %q", named)
		}
		f.work(20 * time.Second)
		f.work(20*time.Second, func() {
			if left := slow.filesIn("/disk"); len(left) > 0 {
				f.Fatalf("the slow disk has %v", left)
			}
		})
		slow.limits.speed.set(0, false)
		time.Sleep(time.Minute)
		f.wantNoSlowDisk()
		if f.work(2 * time.Minute); len(slow.filesIn("/disk")) == 0 {
			f.Error("the disk is not used again")
		}
	})
}

func TestDisksThatAreAlikeOrBrieflyBusyAreNotSlow(t *testing.T) {
	stageFiler(t, shape{chunkservers: layouts[0]}, func(f filer) {
		for _, step := range []struct {
			disks int
			lasts time.Duration
		}{{1, 30 * time.Second}, {chunkServers, 2 * time.Minute}} {
			for _, sync := range []time.Duration{slowSync, 0} {
				for _, m := range f.c.chunks[:step.disks] {
					m.limits.speed.set(sync, true)
				}
				f.work(step.lasts, f.wantNoSlowDisk)
			}
		}
	})
}

// The slow disks are needed for a host, a replica or a shard. They keep what they have, and get more.
func TestAvoidingSlowDisksBreaksNoPolicy(t *testing.T) {
	for name, test := range map[string]struct {
		layout int
		policy proto.Policy
	}{
		"a host":       {2, proto.Policy{Replicas: 3}},
		"all replicas": {0, proto.Policy{Replicas: chunkServers, MinReplicas: chunkServers}},
		"one of two":   {0, proto.Policy{Replicas: chunkServers - 1}},
		"a shard":      {0, proto.Policy{Data: chunkServers - 2, Parity: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			stageFiler(t, shape{chunkservers: layouts[test.layout]}, func(f filer) {
				a, err := f.c.newArchive(f.m, f.c.random, test.policy, 3)
				f.must(err)
				_, err = a.awaitPolicy(f.m)
				f.must(err)
				_, err = f.m.client.SetPolicy(f.Context(), "/", &test.policy, false)
				f.must(err)
				for _, m := range f.c.chunks[chunkServers-2:] {
					m.limits.speed.set(slowSync, true)
				}
				f.work(90*time.Second, f.wantComplete)
				if named := f.slowDisks(); !strings.Contains(named, "2 disks are slow") {
					f.Fatalf("health says %q", named)
				}
				time.Sleep(2 * time.Minute)
				before := f.c.leaderStatus().Repair.Repaired
				time.Sleep(time.Minute)
				if r := f.c.leaderStatus().Repair; r.Repaired != before || r.Waiting != 0 {
					f.Errorf("replicas keep moving: %v after %d", r, before)
				}
				f.wantComplete()
				f.must(a.verify(f.mount()))
			})
		})
	}
}

// Every chunkserver has a replica or shard already, so only another disk of the same one can help.
func TestHungDiskIsRepairedOnItsOwnServer(t *testing.T) {
	for _, policy := range []proto.Policy{{Replicas: chunkServers}, {Data: chunkServers - 1, Parity: 1}} {
		t.Run(fmt.Sprint(policy), func(t *testing.T) {
			stageFiler(t, shape{chunkservers: layouts[0], twoDisks: true}, func(f filer) {
				a, err := f.c.newArchive(f.m, f.c.random, policy, 4)
				f.must(err)
				_, err = a.awaitPolicy(f.m)
				f.must(err)
				time.Sleep(settleTime)
				m := f.c.chunks[0]
				first, second := m.filesIn("/disk"), m.filesIn(secondDisk)
				cure := m.hangFiles(secondDisk + "/probe")
				time.Sleep(restoreTime)
				f.wantComplete()
				repaired := m.filesIn("/disk")
				if len(repaired) <= len(first) || !slices.Equal(m.filesIn(secondDisk), second) {
					f.Errorf("of %d and %d files, the disks now have %v and %v", len(first), len(second), m.filesIn("/disk"), m.filesIn(secondDisk))
				}
				cure()
				time.Sleep(settleTime)
				if f.wantComplete(); !slices.Equal(m.filesIn("/disk"), repaired) || len(m.filesIn(secondDisk)) != 0 {
					f.Errorf("the disks keep %v and %v", m.filesIn("/disk"), m.filesIn(secondDisk))
				}
				f.must(a.verify(f.mount()))
			})
		})
	}
}
