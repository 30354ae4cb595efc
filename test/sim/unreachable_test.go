package sim

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// deadWriter leaves /log of 1000 bytes in the snapshot "before". A client then appends to it until it
// is under construction, and dies with all chunkservers that have it.
func (s *scene) deadWriter(copies uint8, appends int) (revive func()) {
	m := s.mount()
	s.must(second(m.client.SetPolicy(s.Context(), "/", &proto.Policy{Replicas: copies, MinReplicas: copies}, false)))
	s.must(s.newFile(m, proto.RootInode, "log").Close())
	s.snapshot("before")
	f, err := m.client.OpenFile(s.Context(), "/log", unix.O_RDWR, 0)
	s.must(err)
	s.write(f, 'a', 1000, 0)
	s.must(f.Sync(s.Context()))
	s.append(f, 1000, appends)
	down := s.holders()
	m.lose(s.c)
	for _, server := range down {
		server.kill()
	}
	time.Sleep(away)
	return func() {
		for _, server := range down {
			server.start()
		}
		s.must(s.c.healed(s.c.mounts[0], false))
	}
}

func (s *scene) snapshotWithin(limit time.Duration, name string) *pb.CreateSnapshotReply {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), limit)
	defer cancel()
	reply, err := s.c.mounts[0].client.CreateSnapshot(ctx, "/", name, nil)
	s.must(err)
	return reply
}

func TestSnapshotBesideADeadMachine(t *testing.T) {
	for _, appends := range []int{0, 10} {
		for _, copies := range []uint8{1, 2} {
			t.Run(fmt.Sprintf("%d appends, %d replicas", appends, copies), func(t *testing.T) {
				stage(t, func(s *scene) {
					revive, whole, c := s.deadWriter(copies, appends), uint64(1000+100*appends), s.c.mounts[0].client
					if copies == 2 {
						s.crashMaster()
					}
					var size uint64
					for _, name := range []string{"one", "two"} {
						reply := s.snapshotWithin(15*time.Second, name)
						if len(reply.Affected) != 1 || string(reply.Affected[0].Path) != "log" || reply.Affected[0].Short != (appends > 0) {
							s.Fatalf("the snapshot %s names %v", name, reply.Affected)
						}
						if size = reply.Affected[0].Size; (size < whole) != (appends > 0) || (reply.Snapshot.ShortFiles == 1) != (appends > 0) {
							s.Errorf("the snapshot has %d of %d bytes: %v", size, whole, reply.Snapshot)
						}
						s.crashMaster()
						time.Sleep(away)
					}
					// A reflink from the snapshot shares the last chunk of the live file.
					from, err := c.Open(s.Context(), "/.snapshots/one/log")
					s.must(err)
					to := s.newFile(s.c.mounts[0], proto.RootInode, "copy")
					s.must(cmp.Or(second(from.CopyRange(s.Context(), to, 0, 0, int64(size))), from.Close(), to.Close()))
					s.must(s.c.master.shutDown()) // which takes a checkpoint
					s.c.master.start()
					revive()
					time.Sleep(5 * trimTime)
					s.wantAt("/.snapshots/one/log", fmt.Sprint(size, "a"))
					s.wantAt("/log", fmt.Sprint(whole, "a"))
					s.wantAt("/.snapshots/two/log", fmt.Sprint(size, "a"))
					s.wantAt("/copy", fmt.Sprint(size, "a"))
					if reply := s.snapshotWithin(time.Second, "three"); reply.AffectedCount > 0 {
						s.Errorf("after the return, a snapshot names %v", reply.Affected)
					}
					s.must(s.c.compareReplicas())
				})
			})
		}
	}
}

func TestRestoreBesideADeadMachine(t *testing.T) {
	for _, appends := range []int{0, 10} {
		stage(t, func(s *scene) {
			revive := s.deadWriter(1, appends)
			ctx, cancel := context.WithTimeout(s.Context(), 10*time.Second)
			defer cancel()
			s.must(second(treesync.Restore(ctx, s.c.mounts[0].client, "/", "before", nil)))
			revive()
			if attr, err := s.mount().client.Stat(s.Context(), "/log"); err != nil || attr.Size != 0 {
				s.Errorf("the restored file has %d bytes: %v", attr.Size, err)
			}
		})
	}
}

// The head has a write that the tail lacks. Whichever returns first, the snapshot shows one of them.
func TestSnapshotOfUnreachableReplicasThatDiffer(t *testing.T) {
	for first := range 2 {
		stage(t, func(s *scene) {
			m := s.mount()
			s.must(second(m.client.SetPolicy(s.Context(), "/", &proto.Policy{Replicas: 2, MinReplicas: 2}, false)))
			f := s.log(m, 0)
			servers := s.holders()
			cut := func(server *machine, parted bool) {
				s.c.network.change(func() {
					for _, other := range append([]*machine{s.c.master}, s.c.chunks...) {
						s.c.network.parted[link{server.name, other.name}] = parted && other != server
						s.c.network.parted[link{other.name, server.name}] = parted && other != server
					}
				})
			}
			cut(servers[0], true)
			cut(servers[1], true)
			s.write(f, 'b', 1000, 0)
			time.Sleep(time.Second)
			m.lose(s.c)
			time.Sleep(away)
			s.snapshotWithin(15*time.Second, "s")
			s.crashMaster()
			read := func() string {
				data, err := s.mount().client.OS(s.Context()).ReadFile("/.snapshots/s/log")
				s.must(err)
				return string(data)
			}
			cut(servers[first], false)
			seen := read()
			cut(servers[1-first], false)
			s.must(s.c.healed(s.c.mounts[0], false))
			servers[first].kill()
			if now := read(); now != seen {
				s.Errorf("the snapshot began with %.1q, and now with %.1q", seen, now)
			}
			servers[first].start()
		})
	}
}

func TestDamageOutsideLiveFilesIsNamedAsSuch(t *testing.T) {
	oneSite(t, func(v *site) {
		ctx, files := v.Context(), v.files()
		v.must(second(v.user.SetPolicy(ctx, v.path, &proto.Policy{Replicas: 1, MinReplicas: 1}, false)))
		v.put("old", 0, 100)
		v.save()
		v.must(cmp.Or(second(v.user.CreateSnapshot(ctx, v.path, "t", nil)), files.Remove(v.path+"/old")))
		v.must(cmp.Or(second(v.user.SetTrash(ctx, v.path, time.Hour, 0)), files.Mkdir(v.path+"/dir", 0o755)))
		v.put("dir/removed", 0, 100)
		v.must(cmp.Or(files.RemoveAll(v.path+"/dir"), v.user.Sync(ctx)))
		time.Sleep(5 * time.Second)
		for _, m := range v.holders() {
			m.lose(1)
			defer m.power(rand.New(rand.NewPCG(1, 1)))
		}
		time.Sleep(away)
		found := map[string]string{}
		v.must(second(v.user.Fsck(ctx, false, func(f *pb.FsckFinding) { found[f.KeptBy+" "+f.Path] = f.Remedy })))
		if len(found) != 2 || !strings.Contains(found["trash /outer/v/dir/removed"], "trash purge") ||
			!strings.Contains(found["snapshot /outer/v/.snapshots/t/old"], `the 2 snapshots that have it, from "/outer/v/.snapshots/s"`) {
			v.Errorf("fsck found %q", found)
		}
		status := v.c.leaderStatus()
		if verdict := diagnosis.Of(status, time.Now()); status.Chunks.MissingKept != 2 || !strings.Contains(fmt.Sprint(verdict), "No live file") {
			v.Errorf("with %v, health says %v", status.Chunks, verdict)
		}
	})
}
