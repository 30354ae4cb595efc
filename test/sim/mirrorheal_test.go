package sim

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// mark writes a page that loseChunks can find if it begins a chunk.
func (s *site) mark(name string, off int64, text string) []byte {
	s.Helper()
	page := bytes.Repeat([]byte(text), 4096)[:4096]
	f, err := s.user.OpenFile(s.Context(), s.path+"/"+name, unix.O_RDWR|unix.O_CREAT, 0o644)
	s.must(err)
	s.must(cmp.Or(second(f.WriteAt(page, off)), f.Sync(s.Context()), f.Close()))
	return page
}

// kept returns the name of the only snapshot with a prefix.
func (s *site) kept(prefix string) string {
	s.Helper()
	list := slices.DeleteFunc(s.snapshots(), func(e *pb.SnapshotEntry) bool { return !strings.HasPrefix(e.Name, prefix) })
	if len(list) != 1 {
		s.Fatalf("the snapshots %s... are %v", prefix, list)
	}
	return list[0].Name
}

func (s *site) wantState(want string) {
	s.Helper()
	list, err := mirror.StatusOf(s.Context(), s.end())
	if s.must(err); list[0].State() != want {
		s.Errorf("%s is %s, want %s", s.name, list[0].State(), want)
	}
}

// demandComparison marks a source as verify does.
func (s *site) demandComparison() {
	if m := s.record(); m.GetRole() == pb.Mirror_SOURCE {
		m.Version++
		m.Round, _ = protobuf.Marshal(&pb.MirrorRound{ReadAll: true})
		s.must(hooks.Mirror(s.user, s.path).Record(s.Context(), m, false))
	}
}

func differences(from, to *site) (found []string) {
	from.Helper()
	from.must(second(mirror.Verify(from.Context(), from.end(), to.end(), &treesync.Meter{}, func(path, how string) { found = append(found, path+": "+how) })))
	return slices.Sorted(slices.Values(found))
}

// repair returns the bytes that it has sent to the target.
func repair(from, to *site) (sent uint64, err error) {
	err = startCommand(func(ctx context.Context, c *command) error {
		return mirror.Repair(ctx, func(ctx context.Context, use func(source, target mirror.End) error) error {
			return c.with(ctx, from, true, func(source mirror.End) error {
				return c.with(ctx, to, true, func(target mirror.End) error { return use(source, target) })
			})
		}, mirror.Options{Done: func(r mirror.Round) { sent += r.Sent }})
	}).wait()
	return sent, err
}

// quickly fails if some work has waited for lost data until a timeout.
func (s *site) quickly(work func()) {
	s.Helper()
	began := time.Now()
	if work(); time.Since(began) >= client.DefaultIOTimeout {
		s.Errorf("that took %v", time.Since(began))
	}
}

// rot corrupts all replicas that begin with one of some pages. Only a read reveals that.
func (s *site) rot(pages ...[]byte) {
	for _, m := range s.c.chunks {
		s.must(m.shutDown())
		for _, name := range chunkFiles(m.disk, "/disk") {
			f, err := m.disk.OpenFile(name, unix.O_RDWR, 0)
			s.must(err)
			start := make([]byte, 4096)
			if _, _ = f.ReadAt(start, 0); slices.ContainsFunc(pages, func(p []byte) bool { return bytes.Equal(p, start) }) {
				s.must(second(f.WriteAt([]byte("rot"), 100)))
			}
			s.must(f.Close())
		}
	}
	for _, m := range s.c.chunks {
		m.start()
	}
	s.must(s.c.healed(s.c.mounts[0], true))
}

// With one replica, the master drops a corrupt one before a read could fail for good.
func (s *site) keepOneReplica() {
	s.must(s.user.MkdirAll(s.Context(), s.path, 0o755))
	s.must(second(s.user.SetPolicy(s.Context(), s.path, &proto.Policy{Replicas: 1, MinReplicas: 1}, true)))
}

func TestOneRepairMendsAllSilentCorruption(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.keepOneReplica()
		b.keepOneReplica()
		var pages [3][][]byte
		for i := range 20 { // more than are read at once
			for k := range pages {
				pages[k] = append(pages[k], a.mark(fmt.Sprint(i), int64(k)*2*chunkSize, fmt.Sprintf("%d/%d;", i, k)))
			}
		}
		catchUp(a, b)
		want := a.tree("")
		a.rot(slices.Concat(pages[0], pages[2])...)
		b.rot(pages[1]...)
		a.quickly(func() {
			if found := differences(a, b); len(found) != 20 {
				t.Errorf("verify finds %q", found)
			}
			a.must(second(repair(a, b)))
		})
		if found := differences(a, b); len(found) > 0 {
			t.Errorf("the repair has left %q", found)
		}
		a.wantSameTree("the target", b.tree(""), want)

		a.rot(pages[0]...) // which a round is the first to read
		b.rot(pages[1]...)
		a.demandComparison()
		a.quickly(func() { a.must(second(mirrorOnce(a, b, mirror.Options{}))) })
		a.wantSameTree("the target", b.describeTree(b.unleased().client, b.path), want)
	})
}

func TestVerifyWaitsForRestartingChunkservers(t *testing.T) {
	twoSites(t, func(a, b *site) {
		for i := range 20 {
			a.put(fmt.Sprint(i), 0, 5000)
		}
		catchUp(a, b)
		var meter treesync.Meter
		verify := startCommand(func(ctx context.Context, _ *command) error {
			return second(mirror.Verify(ctx, a.end(), b.end(), &meter, func(path, how string) { t.Errorf("%s: %s", path, how) }))
		})
		for meter.Names.Load() == 0 {
			time.Sleep(10 * time.Microsecond)
		}
		for _, m := range b.c.chunks {
			m.kill()
		}
		if time.Sleep(15 * time.Second); meter.Bytes.Load() == 20*5000 {
			t.Error("verify has not met the outage")
		}
		for _, m := range b.c.chunks {
			m.start()
		}
		a.must(verify.wait())
	})
}

func TestRoundListsAllFilesThatOnlyTheSourceHad(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.put("changed", 0, 10)
		a.put("spared", chunkSize, 10)
		old := a.mark("spared", 0, "2")
		catchUp(a, b)
		a.put("spared", chunkSize, 20)
		for _, page := range [][]byte{old, a.mark("changed", chunkSize, "3"), a.mark("new", 0, "4")} {
			a.loseChunks(page)
		}
		var notes []string
		a.quickly(func() {
			a.wantError(second(mirrorOnce(a, b, mirror.Options{Note: func(text string) { notes = append(notes, strings.Fields(text)[0]) }})), "all 2 such files")
		})
		if !slices.Equal(notes, []string{`"changed"`, `"new"`}) {
			t.Errorf("the notes are about %q", notes)
		}
	})
}

func TestComparisonRenamesNestedVolumes(t *testing.T) {
	twoSites(t, func(a, b *site) {
		ctx, moves := a.Context(), map[string]string{"x": "y", "y": "x", "x/in": "y/sub/in", "dir/z": "file/new/z"}
		for _, name := range []string{"x", "y", "x/in", "dir/z"} {
			a.must(cmp.Or(a.files().MkdirAll("/v/"+name, 0o755), second(a.user.MakeVolume(ctx, "/v/"+name))))
			a.put(name+"/f", 0, 5000)
		}
		a.put("file", 0, 10)
		page := a.mark("lost", 0, "lost")
		catchUp(a, b)
		ids := map[string]uint32{}
		for name := range moves {
			attr, err := b.user.Stat(ctx, "/copy/"+name)
			b.must(cmp.Or(err, second(b.user.CreateSnapshot(ctx, "/copy/"+name, "own", nil))))
			ids[name] = attr.Volume
		}
		files := a.files()
		a.must(cmp.Or(files.Rename("/v/x", "/v/t"), files.Rename("/v/y", "/v/x"), files.Rename("/v/t", "/v/y"),
			files.Mkdir("/v/y/sub", 0o755), files.Rename("/v/y/in", "/v/y/sub/in"),
			files.Remove("/v/file"), files.Mkdir("/v/file", 0o755), files.Rename("/v/dir", "/v/file/new")))
		b.loseChunks(page)
		if sent := catchUp(a, b); sent != 4096 {
			t.Errorf("sent %d bytes", sent)
		}
		for from, to := range moves {
			if attr, err := b.user.Stat(ctx, "/copy/"+to); err != nil || attr.Volume != ids[from] {
				t.Errorf("%s is the volume %d, want %d: %v", to, attr.Volume, ids[from], err)
			}
		}
	})
}

func TestRoundSendsWhatTheTargetHasLost(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("large", 0, 6*chunkSize+5000) // the target's chunks are twice as large
		a.put("whole", 0, 3*chunkSize)
		middle, last := a.mark("large", 2*chunkSize, "middle"), a.mark("large", 6*chunkSize, "last")
		catchUp(a, b)
		b.wantState("ok")
		b.loseChunks(middle)
		b.loseChunks(last)
		b.wantState("damaged")
		a.put("large", 3*chunkSize, 10)
		a.must(cmp.Or(a.files().Rename("/v/large", "/v/renamed"), a.files().Rename("/v/whole", "/v/moved")))
		b.quickly(func() {
			if sent := catchUp(a, b); sent != 2*chunkSize+5000 {
				t.Errorf("sent %d bytes", sent)
			}
		})
		b.wantState("ok")
		a.wantState("ok")
	})
}

func TestRoundSendsTheCodedChunksThatTheTargetHasLost(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("file", 0, 2*chunkSize)
		catchUp(a, b)
		a.must(second(b.user.SetPolicy(b.Context(), b.path, &proto.Policy{Replicas: 3, MinReplicas: 2, Data: 2, Parity: 1, After: time.Second}, true)))
		time.Sleep(3 * time.Minute)
		a.demandComparison()
		if sent := catchUp(a, b); sent != 0 {
			t.Errorf("sent %d bytes to a coded copy", sent)
		}
		removed := 0
		for _, m := range b.c.chunks {
			b.must(m.shutDown())
			for _, name := range chunkFiles(m.disk, "/disk") {
				if removed++; removed > 1 { // one shard is too few
					b.must(m.disk.Remove(name))
				}
			}
			m.start()
		}
		b.must(b.c.healed(b.c.mounts[0], true))
		if status, err := b.user.Status(b.Context()); err != nil || status.Chunks.Coding.Lost != 1 {
			t.Fatalf("no coded chunk is lost: %v, %v", status.GetChunks(), err)
		}
		b.wantState("damaged")
		b.quickly(func() { catchUp(a, b) })
	})
}

// Each end has the only copy of one file, and neither has a third.
func TestFailbackAndReversalHealBothEnds(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		atA, atB, atBoth := a.mark("x", 0, "x"), a.mark("y", 0, "y"), a.mark("z", 0, "z")
		catchUp(a, b)
		a.loseChunks(atA)
		b.loseChunks(atB)
		a.loseChunks(atBoth)
		b.loseChunks(atBoth)
		if p, err := mirror.Promote(b.Context(), b.end(), mirror.Options{}); err != nil || p.Lost != 2 {
			t.Fatalf("the promotion reports %d lost files: %v", p.Lost, err)
		}
		b.must(b.files().Rename("/copy/y", "/copy/moved"))
		b.quickly(func() { b.must(second(mirrorOnce(b, a, mirror.Options{}))) })
		want := []string{"moved: " + treesync.LostAtSource, "z: " + treesync.LostAtTarget}
		if found := differences(b, a); !slices.Equal(found, want) {
			t.Errorf("after the failback, verify finds %q", found)
		}
		a.must(startPromotion(a, mirror.Options{}).wait())
		a.must(second(mirrorOnce(a, b, mirror.Options{})))
		b.wantState("damaged")
		a.must(a.files().WriteFile("/v/z", []byte("new"), 0o644))
		b.quickly(func() { catchUp(a, b) })
		for name, want := range map[string][]byte{"/copy/x": atA, "/copy/moved": atB} {
			if got, err := b.files().ReadFile(name); err != nil || !bytes.Equal(got, want) {
				t.Errorf("%s has %.20q: %v", name, got, err)
			}
		}
	})
}

func TestRepairGivesTheSourceWhatItHasLost(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("large", 0, 3*chunkSize+5000)
		pages := [][]byte{a.mark("large", chunkSize, "middle"), a.mark("large", 3*chunkSize, "last"), a.mark("rewritten", 0, "old")}
		catchUp(a, b)
		for _, page := range pages {
			a.loseChunks(page)
		}
		a.wantState("damaged")
		want, err := b.files().ReadFile("/copy/large")
		a.must(cmp.Or(err, a.files().WriteFile("/v/rewritten", []byte("work"), 0o644), a.files().Rename("/v/large", "/v/moved")))
		before, err := a.user.Stat(a.Context(), "/v/moved")
		a.must(err)
		open, err := a.user.OpenFile(a.Context(), "/v/rewritten", unix.O_WRONLY, 0)
		a.must(err)
		a.must(second(repair(a, b)))
		if found := differences(a, b); !slices.Equal(found, []string{"moved: " + treesync.LostAtSource}) {
			t.Errorf("with a writer at the source, verify finds %q", found)
		}
		a.must(cmp.Or(open.Close(), a.files().WriteFile("/v/rewritten", []byte("more work"), 0o644)))
		a.quickly(func() { a.must(second(repair(a, b))) })
		got, errA := a.files().ReadFile("/v/moved")
		work, errB := a.files().ReadFile("/v/rewritten")
		after, errC := a.user.Stat(a.Context(), "/v/moved")
		if a.must(cmp.Or(errA, errB, errC)); !bytes.Equal(got, want) || string(work) != "more work" || !after.Mtime.Equal(before.Mtime) {
			t.Errorf("the source has %d bytes of %v, and %q", len(got), after.Mtime, work)
		}
		a.wantSameTree("the target", b.tree(""), a.tree(""))
		a.wantState("ok")
	})
}

// Only the holder of the target's lock could make it differ so.
func TestRepairMendsAnyDifference(t *testing.T) {
	testsize.Long(t)
	for seed := range uint64(*mirrorSeeds) {
		t.Run(fmt.Sprint("seed", seed+1), func(t *testing.T) {
			twoSites(t, func(a, b *site) {
				random := rand.New(rand.NewPCG(seed, 68))
				for range 3 {
					a.scramble(a.user, a.path, random, 50)
					catchUp(a, b)
					unlock, err := hooks.Mirror(b.user, b.path).Lock(b.Context())
					b.must(err)
					b.scramble(b.user, b.path, random, 40)
					b.must(unlock(b.Context()))
					a.must(second(mirrorOnce(a, b, mirror.Options{})))
					if len(differences(a, b)) == 0 {
						t.Fatal("the target does not differ")
					}
					b.wantState("failing")
					a.wantState("failing")
					a.scramble(a.user, a.path, random, random.IntN(20))
					a.must(second(repair(a, b)))
					a.wantSameTree("the repaired target", b.tree(""), a.tree(""))
					b.wantState("ok")
				}
				b.must(startPromotion(b, mirror.Options{}).wait())
				b.wantError(second(repair(a, b)), "would undo its work")
			})
		})
	}
}

func TestRepairSendsOnlyTheWrongBlockThroughARunningMirror(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("file", 0, 3*chunkSize)
		catchUp(a, b)
		unlock, err := hooks.Mirror(b.user, b.path).Lock(b.Context())
		b.must(err)
		b.put("file", chunkSize+1, 1)
		b.must(unlock(b.Context()))
		var sent uint64
		running := startMirror(a, b, mirror.Options{Every: time.Minute, Done: func(r mirror.Round) { sent += r.Sent }})
		time.Sleep(5 * time.Second)
		a.must(second(repair(a, b)))
		found := differences(a, b)
		if running.cancel(); running.wait() != context.Canceled || sent != 4096 || len(found) > 0 || b.record().EverySeconds != 60 {
			t.Errorf("the mirror has sent %d bytes, left %q and ended with %v", sent, found, running.err)
		}
	})
}

func TestInterruptedComparisonSendsNothingTwice(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		const size, lost, unsynced = 6 << 20, 2 * chunkSize, 1<<20 + 200<<10
		catchUp(a, b)
		a.put("large", 0, size)
		page := a.mark("large", 0, "lost")
		a.demandComparison()
		sent := killAfter(a, b, size*7/8)
		time.Sleep(2 * leaseTime)
		b.loseChunks(page) // which the saved position covers
		sent += killAfter(a, b, 1)
		if sent += catchUp(a, b); sent > size+lost+unsynced {
			t.Errorf("sent %d bytes for %d", sent, size)
		}
	})
}

func TestRoundThatKeepsFailingStartsAfresh(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.put("gone", 0, 10)
		catchUp(a, b)
		unlock, err := hooks.Mirror(b.user, b.path).Lock(b.Context())
		b.must(err)
		b.must(cmp.Or(b.files().Remove("/copy/gone"), b.files().MkdirAll("/copy/new/dir", 0o755), unlock(b.Context())))
		a.put("gone", 0, 10)
		a.put("new", 0, 10)
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "not in its live tree")
		catchUp(a, b)
	})
}

func TestFailbackJoinsHardLinksAcrossAVolumeOfTheFormerSource(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.must(cmp.Or(a.files().Mkdir("/v/cache", 0o755), a.files().Mkdir("/v/other", 0o755)))
		a.put("cache/lib", 0, 1<<20)
		catchUp(a, b)
		a.must(cmp.Or(second(a.user.MakeVolume(a.Context(), "/v/cache")), second(a.user.MakeVolume(a.Context(), "/v/other"))))
		b.must(startPromotion(b, mirror.Options{}).wait())
		b.must(b.files().Link("/copy/cache/lib", "/copy/lib"))
		catchUp(b, a)
		if got := a.nestedVolumes(); !slices.Equal(got, []string{"", "/other"}) {
			t.Errorf("the former source has the volumes %q", got)
		}
	})
}

func TestFormerTargetLosesItsRoundsInTime(t *testing.T) {
	twoSites(t, func(a, b *site) {
		catchUp(a, b)
		catchUp(a, b)
		b.must(second(b.user.CreateSnapshot(b.Context(), b.path, "mirror-by-hand", nil)))
		b.must(startPromotion(b, mirror.Options{}).wait())
		for round, want := range []int{2, 2, 0} {
			if b.must(second(mirrorOnce(b, a, mirror.Options{Keep: 3}))); len(b.rounds()) != want {
				t.Errorf("after %d rounds in reverse, the former target has %q", round+1, b.rounds())
			}
		}
		b.kept("mirror-by-hand")
	})
}

func TestHashesComeFromTheChunkservers(t *testing.T) {
	stageSecure(t, security{}, func(s *scene, _ *round) {
		a := &site{s, s.c.mounts[0].client, "", ":"}
		a.put("file", 0, 5000)
		a.put("file", 2*chunkSize, 2*chunkSize+100)
		data, err := a.files().ReadFile("/file")
		s.must(err)
		f, err := a.user.Open(s.Context(), "/file")
		s.must(err)
		defer f.Close()
		before := a.user.Stats().RemoteReads
		hashes, err := f.Hashes(s.Context(), 4096, 1<<30)
		s.must(err)
		var want [][sha256.Size]byte
		for block := range slices.Chunk(append(data, make([]byte, 4096-100)...)[4096:], 4096) {
			want = append(want, sha256.Sum256(block))
		}
		if reads := a.user.Stats().RemoteReads - before; !slices.Equal(hashes, want) || reads > 1 { // of the partial block
			t.Errorf("got %d hashes for %d, with %d reads", len(hashes), len(want), reads)
		}
	})
}

// A new leader knows no pins, so a round may delete the snapshot that is being verified.
func TestVerifyStartsAgainWhenItsSnapshotIsDeleted(t *testing.T) {
	twoSites(t, func(a, b *site) {
		const files = 40 // more than are read at once
		for i := range files {
			a.put(fmt.Sprint(i), 0, 100)
		}
		catchUp(a, b)
		verified := a.kept(proto.MirrorSourcePrefix)
		var meter treesync.Meter
		verify := startCommand(func(ctx context.Context, _ *command) error {
			return second(mirror.Verify(ctx, a.end(), b.end(), &meter, func(path, how string) { t.Errorf("%s: %s", path, how) }))
		})
		for meter.Names.Load() == 0 {
			time.Sleep(10 * time.Microsecond)
		}
		for _, m := range b.c.chunks { // verify waits for them, and the round does not
			b.c.network.part(link{b.c.mounts[0].process.host, m.name})
		}
		a.must(a.user.MkdirAll(a.Context(), a.path+"/new", 0o755))
		a.must(second(mirrorOnce(a, b, mirror.Options{})))
		for try := 1; ; try++ { // verify may renew its pin between the two calls
			_ = hooks.Mirror(a.user, a.path).Pin(a.Context(), 0) // fails, and ends the session's pin
			if err := a.user.DeleteSnapshot(a.Context(), a.path, verified); proto.KindOf(err) != proto.Busy || try == 100 {
				a.must(err)
				break
			}
		}
		b.c.network.healAll()
		if a.must(verify.wait()); meter.Names.Load() != files+2 {
			t.Errorf("verify counts %d names, want the %d of the new round", meter.Names.Load(), files+2)
		}
	})
}
