package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func (s *site) files() client.OS { return s.user.OS(s.Context()) }

// put writes n bytes that no earlier call has written there.
func (s *site) put(name string, off, n int64) {
	s.Helper()
	f, err := s.user.OpenFile(s.Context(), s.path+"/"+name, unix.O_RDWR|unix.O_CREAT, 0o644)
	s.must(err)
	data := make([]byte, n)
	_, _ = rand.NewChaCha8([32]byte{byte(s.c.names.Add(1))}).Read(data)
	s.must(cmp.Or(second(f.WriteAt(data, off)), f.Close()))
}

func (s *site) wantError(err error, text string) {
	s.Helper()
	if err == nil || !strings.Contains(err.Error(), text) || strings.Contains(err.Error(), "\n") {
		s.Errorf("got %v, want one line with %q", err, text)
	}
}

func (s *site) problems() (codes []string) {
	status, err := s.user.Status(s.Context())
	s.must(err)
	for _, p := range diagnosis.Of(status, time.Now()).Problems {
		if strings.HasPrefix(p.Code, "mirror") {
			codes = append(codes, p.Code)
		}
	}
	return codes
}

// killAfter kills a mirror once it has sent some bytes, and returns how many those were.
func killAfter(from, to *site, bytes uint64) uint64 {
	var meter treesync.Meter
	c := startMirror(from, to, mirror.Options{Meter: &meter, Rate: 1 << 20, SaveEvery: 100 * time.Millisecond})
	for began := time.Now(); meter.Sent.Load() < bytes; time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			from.Fatalf("the mirror has not got that far: %v", c.wait())
		}
	}
	defer c.kill(to)
	return meter.Sent.Load()
}

func TestMirrorSendsOnlyWhatChanged(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.must(a.user.MkdirAll(a.Context(), "/v/dir", 0o755))
		a.put(".snapshots", 0, 0) // a real entry, which hides the snapshots
		a.put("dir/large", 0, 5*chunkSize)
		a.put("sparse", 1<<40, 4096)
		wantSent := func(what string, want uint64) {
			if sent := catchUpLarge(a, b); sent != want {
				a.Errorf("%s: sent %d bytes, want %d", what, sent, want)
			}
		}
		wantSent("the first copy", 5*chunkSize+4096)
		wantSent("no change", 0)
		a.must(a.files().Rename("/v/.snapshots", "/v/dir/.snapshots"))
		wantSent("a name that is free again", 0)
		a.put("dir/large", 3*chunkSize+8192, 4096)
		a.put("sparse", 1<<30, 4096)
		wantSent("two blocks", 8192)
		a.must(cmp.Or(a.files().Rename("/v/dir", "/v/moved"), a.files().Link("/v/moved/large", "/v/link")))
		wantSent("a rename and a link", 0)
		f, err := a.user.OpenFile(a.Context(), "/v/link", unix.O_RDWR, 0)
		a.must(err)
		a.must(cmp.Or(f.PunchHole(a.Context(), chunkSize/2, 2*chunkSize), f.Close()))
		wantSent("a hole", 0)
		for _, name := range []string{"/link", "/sparse"} {
			theirs, errA := a.user.Stat(a.Context(), a.path+name)
			ours, errB := b.user.Stat(a.Context(), b.path+name)
			if a.must(cmp.Or(errA, errB)); ours.Blocks != theirs.Blocks {
				a.Errorf("%s has %d blocks, want %d", name, ours.Blocks, theirs.Blocks)
			}
		}

		a.put("lost", 0, 100)
		a.must(startPromotion(b, mirror.Options{}).wait())
		b.put("link", 0, 4096)
		a, b = b, a
		wantSent("failing back", 4096)
		kept := b.snapshots()[slices.IndexFunc(b.snapshots(), func(s *pb.SnapshotEntry) bool { return strings.HasPrefix(s.Name, "before-failback-") })]
		a.must(second(b.user.Stat(a.Context(), "/v/.snapshots/"+kept.Name+"/lost")))
	})
}

func TestMirrorReachesTheLargestOffset(t *testing.T) {
	twoSites(t, func(a, b *site) {
		for range 2 { // a new file, then a changed one
			a.put("largest", math.MaxInt64-100, 100)
			if sent := catchUpLarge(a, b); sent < 100 {
				a.Errorf("%d bytes were sent", sent)
			}
		}
	})
}

// catchUpLarge is catchUp for files that are too large to read with their holes.
func catchUpLarge(from, to *site) uint64 {
	rounds, err := mirrorOnce(from, to, mirror.Options{})
	from.must(err)
	from.must(second(mirror.Verify(from.Context(), from.end(), to.end(), &treesync.Meter{}, func(path, how string) { from.Errorf("%s: %s", path, how) })))
	return rounds[0].Sent
}

func TestMirrorResumes(t *testing.T) {
	testsize.Long(t)
	const size, slack = 6 << 20, 2<<20 + 200<<10 // the position moves in pieces of 1 MiB, and is saved late
	for name, fill := range map[string]func(*site){
		"a large file": func(a *site) { a.put("large", 0, size) },
		"small files": func(a *site) {
			for i := range 192 {
				a.put(fmt.Sprint(i), 0, size/192)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			twoSites(t, func(a, b *site) {
				for _, round := range []string{"the first copy", "a rewrite"} {
					fill(a)
					sent := killAfter(a, b, size*3/4)
					a.put("later", 0, 10)
					if sent += catchUp(a, b); sent > size+slack {
						a.Errorf("%s took %d bytes for %d", round, sent, size)
					}
				}
			})
		})
	}
}

// After a failback or an undone promotion, the target can have volumes that the source does not.
func TestMirrorCopiesAcrossTheTargetsOwnVolumes(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.must(cmp.Or(a.files().MkdirAll("/v/in/dir/sub", 0o755), a.files().Mkdir("/v/out", 0o755)))
		a.put("in/dir/sub/large", 0, 2<<20)
		a.put("in/file", 0, 100)
		a.must(a.files().Link("/v/in/file", "/v/in/dir/link"))
		catchUp(a, b)
		a.must(startPromotion(b, mirror.Options{}).wait())
		a.must(second(b.user.MakeVolume(a.Context(), "/copy/in")))
		a.must(second(mirrorOnce(a, b, mirror.Options{UndoPromotion: true})))
		a.must(cmp.Or(a.files().Rename("/v/in/dir", "/v/out/dir"), a.files().Rename("/v/in/file", "/v/file")))
		killAfter(a, b, 1<<20)
		catchUp(a, b)

		good := b.rounds()
		a.must(cmp.Or(a.files().Link("/v/file", "/v/in/across"), second(b.user.CreateSnapshot(a.Context(), "/copy/in", "own", nil))))
		if a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "delete its snapshots there"); !slices.Equal(b.rounds(), good) {
			a.Errorf("an unequal round was kept: %q", b.rounds())
		}
		a.must(a.files().Remove("/v/in/across"))
		catchUp(a, b)

		a.must(a.files().Remove("/v/in"))
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "delete its snapshots there")
		a.must(b.user.DeleteSnapshot(a.Context(), "/copy/in", "own"))
		a.must(second(b.user.SetQuota(a.Context(), "/copy/in", client.Quota{Bytes: new(uint64(1 << 30))}))) // which does not stop a mirror
		catchUp(a, b)
	})
}

func TestRoundsAndRestoresFitAQuotaThatBothTreesFit(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		const files, size = 40, 8192
		ctx, trees := a.Context(), map[string]string{}
		a.must(b.files().Mkdir(b.path, 0o755))
		for _, s := range []*site{a, b} {
			a.must(second(s.user.SetQuota(ctx, s.path, client.Quota{Bytes: new(uint64(files * size))})))
		}
		a.must(cmp.Or(a.files().Mkdir("/v/0", 0o755), a.files().Mkdir("/v/1", 0o755)))
		for round := range 3 { // the data moves from one directory to the other
			for i := range files {
				a.must(a.files().WriteFile(fmt.Sprintf("/v/%d/%d", round%2, i), nil, 0o644))
				a.put(fmt.Sprintf("%d/%d", 1-round%2, i), 0, size)
			}
			catchUp(a, b)
			trees[fmt.Sprint(round)] = a.tree("")
			a.must(second(a.user.CreateSnapshot(ctx, a.path, fmt.Sprint(round), nil)))
		}
		for _, name := range []string{"1", "0"} {
			a.must(second(treesync.Restore(ctx, a.user, a.path, name, nil)))
			a.wantSameTree("the restored tree", a.tree(""), trees[name])
		}
	})
}

func TestOnlyTheMirrorWritesToItsTarget(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		ctx := a.Context()
		a.must(cmp.Or(a.files().Mkdir("/v/nested", 0o777), second(a.user.MakeVolume(ctx, "/v/nested"))))
		a.put("nested/f", 0, 1000)
		a.must(a.files().Mkdir("/v/plain", 0o777))
		catchUp(a, b)
		want := b.tree("")
		for _, other := range []*client.Client{b.user, b.unleased().client} {
			files := other.OS(ctx)
			for what, err := range map[string]error{
				"create": files.WriteFile("/copy/new", nil, 0o666), "overwrite": files.WriteFile("/copy/nested/f", []byte("x"), 0o666),
				"unlink": files.Remove("/copy/nested/f"), "chmod": files.Chmod("/copy", 0o700), "rename": files.Rename("/copy", "/w"),
				"volume remove": other.RemoveVolume(ctx, "/copy", nil), "rm -r": other.RemoveTree(ctx, "/copy/nested", nil), "lock": second(other.LockVolume(ctx, "/copy")),
				"lock inside": second(other.LockVolume(ctx, "/copy/nested")), "restore": second(treesync.Restore(ctx, other, "/copy", b.rounds()[0], nil)),
				"a new volume": second(other.SetQuota(ctx, "/copy/plain", client.Quota{Bytes: new(uint64(1 << 20))})),
			} {
				b.wantKind(what, err, proto.ReadOnly)
			}
			b.wantKind("deleting the base", other.DeleteSnapshot(ctx, "/copy", b.rounds()[0]), proto.Busy)
			b.killLeader()
		}
		b.wantSameTree("the target", b.tree(""), want)

		running := startMirror(a, b, mirror.Options{Every: time.Second, Rate: 1 << 20})
		a.put("large", 0, 4<<20)
		time.Sleep(2 * time.Second)
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "another mirror to b:/copy is running")
		want = a.tree("")
		a.must(a.files().Remove("/v/nested/f"))
		a.put("large", 0, 4<<20)
		for began := time.Now(); time.Since(began) < 2*time.Second; time.Sleep(10 * time.Millisecond) {
			if _, err := b.user.Stat(ctx, "/copy/nested/f"); err == nil {
				began = time.Now()
			}
		}
		a.must(startPromotion(b, mirror.Options{}).wait())
		if _, err := b.user.Stat(ctx, "/copy/nested/f"); err == nil {
			b.wantSameTree("the promoted target", b.tree(""), want)
		}
		b.wantSameTree("the promoted target", b.tree(""), b.tree(slices.Max(b.rounds())))
		b.put("new", 0, 1)
		if err := running.wait(); !mirror.IsRefusal(err) {
			a.Errorf("the mirror ended with %v", err)
		}
	})
}

func TestMirrorRefusesBadInput(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		ctx := a.Context()
		a.must(cmp.Or(a.files().MkdirAll("/v/sub", 0o755), a.files().MkdirAll("/other/empty", 0o755), b.files().MkdirAll("/full/x", 0o755)))
		a.must(a.files().Symlink("v/sub", "/link"))
		a.put("file", 0, 10)
		catchUp(a, b)
		state := func() (text string) {
			for _, s := range []*site{a, b} {
				text += fmt.Sprintln(s.at("/").tree(""), s.at("/").nestedVolumes(), s.snapshots(), s.record().Version)
			}
			return text
		}
		refused := func(from, to *site, text string) {
			a.Helper()
			before := state()
			a.wantError(second(mirrorOnce(from, to, mirror.Options{})), text)
			a.wantSameTree("after "+text+", the state", state(), before)
		}
		refused(a.at("/other"), b.at("/full"), "is not empty")
		refused(a.at("/other"), b, `is the target of another mirror, from "a:/v"`)
		refused(a.at("/other"), b.at("/copy/sub"), "inside the target of another mirror")
		refused(a.at("/other"), b.at("/copy/new"), "inside the target of another mirror")
		refused(b, a, "swapped")
		refused(a, a, "the same directory")
		refused(a, a.at("/v/new"), "the target a:/v/new is inside its source a:/v")
		refused(a, a.at("/link"), "inside its source")
		refused(b, a.at("/v/back"), "copy each other without end")
		refused(b.at("/copy/sub"), a.at("/link"), "copy each other without end")
		refused(b.at("/"), a.at("/v/sub/new"), "copy each other without end")
		refused(a.at("/other/empty"), a.at("/other"), "inside its target")
		refused(a.at("/missing"), b.at("/new"), "a:/missing: not found")
		refused(a.at("/v/file"), b.at("/new"), "not a directory")
		refused(a.at("/other"), b.at("/no/parent"), "the parent of b:/no/parent: not found")
		refused(a.at("/v/.snapshots/"+a.snapshots()[0].Name), b.at("/new"), "in a snapshot")
		a.wantError(startPromotion(a, mirror.Options{}).wait(), "not the target of a mirror")
		a.wantError(second(mirror.Forget(ctx, b.end(), "")), "promote it first")

		a.must(cmp.Or(a.files().Mkdir("/v/volume", 0o755), second(a.user.MakeVolume(ctx, "/v/volume"))))
		a.must(startPromotion(b, mirror.Options{}).wait())
		refused(a, b, "has been promoted")
		refused(b, a, "this volume would be removed")
		a.must(a.files().Remove("/v/volume"))
		refused(b, a, "has changed since")
		a.must(second(mirrorOnce(b, a, mirror.Options{ForceFailback: true})))
		catchUp(b, a)
		a.must(startPromotion(a, mirror.Options{}).wait())
		refused(b, a, "has been promoted") // as a forgotten service would try
		catchUp(a, b)
		catchUp(a, a.at("/other/empty"))
	})
}

func TestMirrorsMayCrossWithoutALoop(t *testing.T) {
	twoSites(t, func(a, b *site) {
		a.must(b.files().MkdirAll("/own/dir", 0o755))
		catchUp(a, b)
		catchUp(b.at("/own"), a.at("/v/theirs"))
		catchUp(b, a.at("/restored"))
	})
}

func TestStatusNamesTheLastRoundAfterARollback(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		catchUp(a, b)
		want := b.rounds()[0]
		a.put("large", 0, 2<<20)
		killAfter(a, b, 1)
		a.must(startPromotion(b, mirror.Options{}).wait())
		list, err := mirror.StatusOf(b.Context(), b.end())
		if a.must(err); list[0].Snapshot != want {
			a.Errorf("the last round is %s, want %s", list[0].Snapshot, want)
		}
	})
}

func TestPromotionCanBeUndone(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("file", 0, 1<<20)
		catchUp(a, b)
		a.must(startPromotion(b, mirror.Options{}).wait())
		b.put("file", 0, 10)
		b.put("drill", 0, 10)
		a.put("orders", 0, 10)
		var sent uint64
		running := startMirror(a, b, mirror.Options{UndoPromotion: true, Every: time.Minute, Done: func(r mirror.Round) { sent += r.Sent }})
		time.Sleep(10 * time.Second)
		b.wantSameTree("the target", b.tree(""), a.tree(""))
		a.must(startPromotion(b, mirror.Options{}).wait()) // this one must stand
		if a.wantError(running.wait(), "has been promoted"); sent != 10 {
			a.Errorf("sent %d bytes", sent)
		}
	})
}

func TestSourceCannotRemoveTheTargetsHistory(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		ctx := a.Context()
		a.put("file", 0, 1000)
		a.must(second(mirrorOnce(a, b, mirror.Options{Keep: 4})))
		a.must(second(b.user.CreateSnapshot(ctx, b.path, "mirror-2000-01-01-by-hand", nil)))
		first, want := b.rounds()[0], a.tree("")
		held := a.snapshots()[0].Name
		a.wantKind("deleting the common snapshot", a.user.DeleteSnapshot(ctx, a.path, held), proto.Busy)
		for i := range 6 {
			a.must(second(a.user.CreateSnapshot(ctx, a.path, fmt.Sprintf("mirror-2999-01-0%d-000000", i), nil)))
		}
		a.must(a.files().Remove("/v/file"))
		catchUp(a, b)
		for range 5 { // failed rounds do not count
			a.put("large", 0, 2<<20)
			killAfter(a, b, 1)
			record := a.record()
			record.Version, record.Next = record.Version+1, 0
			a.must(hooks.Mirror(a.user, a.path).Record(ctx, record, false))
			a.must(a.user.DeleteSnapshot(ctx, a.path, a.snapshots()[len(a.snapshots())-1].Name))
		}
		catchUp(a, b)
		history := b.rounds()

		held = a.snapshots()[len(a.snapshots())-1].Name
		a.must(second(mirror.Forget(ctx, a.end(), "")))
		a.must(second(a.user.CreateSnapshot(ctx, a.path, held, nil)))
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "no snapshot in common")
		a.must(cmp.Or(a.files().Rename("/v", "/old"), a.files().Mkdir("/v", 0o755)))
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "the target of another mirror, from a directory that has since been replaced")
		if got := b.rounds(); !slices.Equal(got, history) || len(got) != 4 {
			a.Errorf("the target has %q, after %q", got, history)
		}
		b.wantSameTree("the first round", b.tree(first), want)
	})
}

func TestFailuresDoNotHastenRounds(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		running := startMirror(a, b, mirror.Options{Every: time.Minute})
		failures := 0
		for began := time.Now(); time.Since(began) < 150*time.Second; time.Sleep(oneOf(a.c.random, time.Millisecond, 100*time.Millisecond)) {
			if m := a.record(); m.GetNext() != 0 && m.Fault == "" { // the mirror's next change of it fails, after the commit
				if m.Version++; hooks.Mirror(a.user, a.path).Record(a.Context(), m, false) == nil {
					failures++
				}
			}
		}
		running.cancel()
		if running.wait(); failures == 0 || len(b.rounds()) > 3 {
			a.Errorf("%d disturbances have led to the rounds %q", failures, b.rounds())
		}
	})
}

func TestMirrorKeepsItsRetentionAndTheTargetsSchedules(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("file", 0, 10)
		a.must(second(mirrorOnce(a, b, mirror.Options{Keep: 2})))
		a.put("large", 0, 2<<20)
		killAfter(a, b, 1)
		a.must(second(b.user.ScheduleSnapshots(a.Context(), b.path, 1000*time.Hour, 1)))
		time.Sleep(time.Second)
		if list := b.snapshots(); len(list) != 1 {
			a.Errorf("a schedule has taken a snapshot in the middle of a round: %v", list)
		}
		for range 3 {
			catchUp(a, b)
			time.Sleep(time.Second)
		}
		list := b.snapshots()
		if len(list) != 3 || len(b.rounds()) != 2 || list[0].Schedule != "1000h" {
			a.Fatalf("the target has %v", list)
		}
		b.wantSameTree("the scheduled snapshot", b.tree(list[0].Name), a.tree(""))
		for range 2 {
			a.must(startPromotion(b, mirror.Options{}).wait())
			a, b = b, a
			catchUp(a, b)
		}
		if keep := b.record().Keep; keep != 2 {
			a.Errorf("after failing over and back, the target keeps %d rounds", keep)
		}
	})
}

func TestFullTargetFailsTheRound(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		limit := func(bytes uint64) { a.must(second(b.user.SetQuota(a.Context(), b.path, client.Quota{Bytes: &bytes}))) }
		a.must(b.files().Mkdir(b.path, 0o755))
		limit(2 << 20)
		a.put("small", 0, 1000)
		a.put("temporary", 0, 1000)
		a.put("large", 0, 3<<20)
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "b:/copy is full")
		a.must(a.files().Remove("/v/temporary")) // too little
		kept, err := b.user.Stat(a.Context(), "/copy/large")
		a.must(err)
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "b:/copy is full")
		if now, err := b.user.Stat(a.Context(), "/copy/large"); err != nil || now.Inode != kept.Inode {
			a.Errorf("what the first copy had sent was thrown away: %v", err)
		}
		a.must(a.files().Remove("/v/large"))
		catchUp(a, b)

		good, want := b.rounds(), b.tree("")
		a.put("large", 0, 3<<20)
		for range 2 {
			a.wantError(second(mirrorOnce(a, b, mirror.Options{})), `b:/copy is full: "large"`)
		}
		if got := b.rounds(); !slices.Equal(got, good) || !slices.Equal(a.problems(), []string{"mirror_failed"}) || !slices.Equal(b.problems(), a.problems()) {
			a.Errorf("the target has %q, and the problems are %q and %q", got, a.problems(), b.problems())
		}
		b.wantSameTree("the last good snapshot", b.tree(good[0]), want)
		a.must(a.files().Truncate("/v/large", 1<<20)) // the failed round could never end
		catchUp(a, b)

		limit(0)
		for _, m := range b.c.chunks {
			m.limits.ballast.Store(100)
		}
		time.Sleep(10 * time.Second)
		a.put("more", 0, 1<<20)
		a.wantError(second(mirrorOnce(a, b, mirror.Options{})), `b:/copy is full: "more"`)
		for _, m := range b.c.chunks {
			m.limits.ballast.Store(0)
		}
		time.Sleep(10 * time.Second)
		catchUp(a, b)
		if got := append(a.problems(), b.problems()...); len(got) > 0 {
			a.Errorf("the problems %q remain", got)
		}
	})
}

// loseChunks removes the replicas that have some content from all disks.
func (s *site) loseChunks(content []byte) {
	lost := 0
	for _, m := range s.c.chunks {
		s.must(m.shutDown())
		dirs, err := m.disk.ReadDir("/disk")
		s.must(err)
		for _, dir := range dirs {
			files, _ := m.disk.ReadDir("/disk/" + dir.Name())
			for _, file := range files {
				name, start := "/disk/"+dir.Name()+"/"+file.Name(), make([]byte, len(content))
				f, err := m.disk.OpenFile(name, unix.O_RDONLY, 0)
				s.must(err)
				_, _ = f.ReadAt(start, 0)
				if s.must(f.Close()); bytes.Equal(start, content) {
					lost++
					s.must(m.disk.Remove(name))
				}
			}
		}
	}
	for _, m := range s.c.chunks {
		m.start()
	}
	if s.must(s.c.healed(s.c.mounts[0], true)); lost != replicas {
		s.Fatalf("found %d replicas", lost)
	}
}

func TestLostSourceChunkFailsTheRound(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		spoil := func(name string) {
			content := bytes.Repeat([]byte(name), 2000)
			a.must(cmp.Or(a.files().WriteFile("/v/"+name, append(make([]byte, chunkSize), content...), 0o644), a.user.Sync(a.Context())))
			a.loseChunks(content)
		}
		a.put("old", 0, 1000)
		for round, name := range []string{"first", "second"} {
			a.put("large", 0, 3<<20)
			spoil(name)
			for range 2 {
				a.wantError(second(mirrorOnce(a, b, mirror.Options{})), `"`+name+`": cannot read it at the source: read chunk`)
			}
			if got := b.rounds(); len(got) != round {
				a.Errorf("the target has %q", got)
			}
			a.put(name, 0, 10) // no cure
			a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "cannot read it")
			if round == 0 {
				a.must(a.files().Remove("/v/" + name))
			} else {
				a.must(a.files().WriteFile("/v/"+name, []byte("new"), 0o644))
			}
			catchUp(a, b)
		}
	})
}

// A power cut can take every replica of a chunk that is committed but not synced. Nobody but the mirror
// could remove its file.
func TestTargetGetsOverALostChunkOfAnUnfinishedRound(t *testing.T) {
	testsize.Long(t)
	for _, name := range []string{"new", "sparse"} {
		for _, promote := range []bool{false, true} {
			t.Run(fmt.Sprint(name, promote), func(t *testing.T) {
				twoSites(t, func(a, b *site) {
					a.put("sparse", 6*chunkSize, 10)
					catchUp(a, b)
					want, content := b.tree(""), bytes.Repeat([]byte("lost"), 2000)
					f, err := a.user.OpenFile(a.Context(), "/v/"+name, unix.O_RDWR|unix.O_CREAT, 0o644)
					a.must(err)
					a.must(cmp.Or(second(f.WriteAt(content, 0)), f.Close()))
					a.put("large", 0, 2<<20)
					c := startMirror(a, b, mirror.Options{Rate: 1 << 20, SaveEvery: time.Hour})
					time.Sleep(1500 * time.Millisecond)
					c.kill(b)
					b.loseChunks(content)
					if !promote {
						catchUp(a, b)
						return
					}
					a.must(startPromotion(b, mirror.Options{}).wait())
					b.wantSameTree("the promoted target", b.tree(""), want)
				})
			})
		}
	}
}

func TestMirrorReportsItsLagAndOutlivesAnOutage(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		running := startMirror(a, b, mirror.Options{Every: 10 * time.Second, Keep: 2})
		time.Sleep(25 * time.Second)
		if m := b.record(); m.LagMs > 11_000 || len(b.problems()) > 0 {
			a.Errorf("a mirror that runs has %v and %q", m, b.problems())
		}
		a.c.master.kill()
		time.Sleep(2 * time.Minute)
		if got := b.problems(); !slices.Contains(got, "mirror_late") {
			a.Errorf("without a source, the target has the problems %q", got)
		}
		a.c.master.start()
		a.put("file", 0, 10)
		time.Sleep(time.Minute)
		b.wantSameTree("the target", b.tree(slices.Max(b.rounds())), a.tree(""))
		if running.cancel(); running.wait() != context.Canceled || len(b.problems()) > 0 {
			a.Errorf("it ended with %v and %q", running.err, b.problems())
		}
		time.Sleep(2 * time.Minute)
		if got := a.problems(); !slices.Equal(got, []string{"mirror_late"}) {
			a.Errorf("with an abandoned hold, the source has the problems %q", got)
		}
		a.must(second(mirror.Forget(a.Context(), a.end(), "b:/copy")))
		if len(a.problems()) > 0 || len(a.snapshots()) > 0 {
			a.Errorf("the source still has %q and %v", a.problems(), a.snapshots())
		}
	})
}

// Only the holder of the target's lock could make it differ.
func TestVerifyFindsDifferences(t *testing.T) {
	twoSites(t, func(a, b *site) {
		ctx := a.Context()
		for _, name := range []string{"data", "mode", "xattr", "gone", "x", "y"} {
			a.put(name, 0, 5000)
		}
		catchUp(a, b)
		unlock, err := hooks.Mirror(b.user, b.path).Lock(ctx)
		a.must(err)
		old, err := b.user.Stat(ctx, "/copy/data")
		a.must(err)
		b.put("data", 4999, 1)
		xattr, err := b.user.Stat(ctx, "/copy/xattr")
		a.must(cmp.Or(err, b.files().Chtimes("/copy/data", old.Atime, old.Mtime), b.files().Chmod("/copy/mode", 0o600),
			b.user.SetXattr(ctx, root, xattr.Inode, "user.a", nil, 0), b.files().Rename("/copy/gone", "/copy/extra"), unlock(ctx)))
		a.must(second(mirrorOnce(a, b, mirror.Options{})))
		var found []string
		a.must(second(mirror.Verify(ctx, a.end(), b.end(), &treesync.Meter{}, func(path, _ string) { found = append(found, path) })))
		if slices.Sort(found); !slices.Equal(found, []string{".", "data", "extra", "gone", "mode", "xattr"}) {
			a.Errorf("verify found %q", found)
		}
	})
}
