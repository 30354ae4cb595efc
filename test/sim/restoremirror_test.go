package sim

import (
	"cmp"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/tools/mirror"
)

// backUpMaster returns the function that restores the backup.
func (s *site) backUpMaster() (restore func()) {
	d := newDisaster(s.scene, 1)
	d.visit(d.backUp)
	return func() {
		time.Sleep(5 * time.Second) // for the deletion of freed chunks
		for _, m := range s.c.mounts {
			m.lose(s.c)
		}
		d.restore()
		d.finishRestore(0)
		d.awaitHealed(chunkServers)
		s.user = s.mount().client
	}
}

// fill overwrites the start of the file f, which it creates if need be.
func (s *site) fill(b byte) {
	s.Helper()
	f, err := s.user.OpenFile(s.Context(), s.path+"/f", unix.O_CREAT|unix.O_RDWR, 0o644)
	s.must(err)
	s.write(f, b, 5000, 0)
	s.must(f.Sync(s.Context()))
	s.must(f.Close())
}

func (s *site) wantFilled(dir, want string) {
	s.Helper()
	f, err := s.user.OpenFile(s.Context(), s.path+dir+"/f", unix.O_RDONLY, 0)
	s.must(err)
	s.want(f, want)
	s.must(f.Close())
}

// The last round has kept the chunk that the file had at the backup.
func TestMirrorGoesOnFromARestoredSourceThatWasOverwritten(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		restore := a.backUpMaster()
		a.fill('b')
		restore()
		catchUp(a, b)
		a.wantFilled("", "5000a")
		b.wantFilled("", "5000a")
		if round := a.record().Round; len(round) > 0 {
			t.Errorf("the source is still marked: %x", round)
		}
	})
}

// Without its snapshot, a file is overwritten in place. Once that is accepted, the restored snapshot
// has the new bytes too.
func TestMirrorMendsACommonSnapshotThatARestoreHasChanged(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		restore := a.backUpMaster()
		a.must(second(mirror.Forget(a.Context(), a.end(), "")))
		time.Sleep(time.Second)
		a.fill('b')
		restore()
		newDisaster(a.scene, 1).accept()
		catchUp(a, b)
		b.wantFilled("", "5000b")
	})
}

func TestRestoredTargetIsPromotedToARound(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		want, restore := b.tree(""), b.backUpMaster()
		for _, letter := range []byte("bc") {
			a.fill(letter)
			catchUp(a, b)
		}
		restore()
		b.wantFilled("", "5000a")
		b.must(startPromotion(b, mirror.Options{}).wait())
		b.wantSameTree("the promoted target", b.tree(""), want)
		b.fill('d')
	})
}

func TestMirrorGoesOnToARestoredTarget(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		restore := b.backUpMaster()
		b.must(startPromotion(b, mirror.Options{}).wait())
		b.fill('x')
		restore()
		catchUp(a, b)
		b.wantFilled("", "5000a")
	})
}

// Rounds have completed since the backup, so the two have no snapshot in common.
func TestMirrorGoesOnAfterARestore(t *testing.T) {
	testsize.Long(t)
	for _, restored := range []string{"source", "target", "source before a failback"} {
		t.Run(restored, func(t *testing.T) {
			twoSites(t, func(a, b *site) {
				a.put("large", 0, 1<<20)
				catchUp(a, b)
				victim := a
				if restored == "target" {
					victim = b
				}
				restore := victim.backUpMaster()
				a.must(a.files().Rename("/v/large", "/v/moved"))
				a.fill('n')
				catchUp(a, b)
				restore()
				from, to, want := a, b, uint64(5000)
				switch restored {
				case "source":
					want = 0
				case "source before a failback":
					b.must(startPromotion(b, mirror.Options{}).wait())
					from, to = b, a
				}
				if sent := catchUp(from, to); sent != want {
					t.Errorf("sent %d bytes, want %d", sent, want)
				}
				a.must(second(mirrorOnce(from, to, mirror.Options{Keep: 1})))
				if restored == "source" { // the only copy
					b.wantFilled("/.snapshots/"+b.kept("before-rollback-"), "5000n")
				}
			})
		})
	}
}

// The chunks of files that were deleted or replaced after the backup are only in an older round.
func TestRestoredSourceGetsItsFilesFromAnOlderRound(t *testing.T) {
	testsize.Long(t)
	for _, roundsFirst := range []int{0, 2} {
		twoSites(t, func(a, b *site) {
			a.put("deleted", 0, 3*chunkSize+10)
			a.put("replaced", 0, 5000)
			catchUp(a, b)
			want, restore := a.tree(""), a.backUpMaster()
			a.must(cmp.Or(a.files().Remove("/v/deleted"), a.files().WriteFile("/v/replaced", []byte("newer"), 0o644)))
			catchUp(a, b)
			newer := b.tree("")
			restore()
			a.wantState("damaged")
			a.quickly(func() {
				for range roundsFirst {
					a.must(second(mirrorOnce(a, b, mirror.Options{Keep: 2})))
					a.wantSameTree("the target", b.tree(""), want)
				}
				a.must(second(repair(a, b)))
			})
			a.wantSameTree("the source", a.tree(""), want)
			a.wantSameTree("the target", b.tree(""), want)
			a.wantSameTree("the newer files", b.tree(b.kept("before-rollback-")), newer)
			a.wantState("ok")
		})
	}
}

func TestMirrorGoesOnWithASourceThatHasForgottenIt(t *testing.T) {
	testsize.Long(t)
	for _, reverse := range []bool{false, true} {
		twoSites(t, func(a, b *site) {
			a.put("large", 0, 1<<20)
			a.must(a.user.Sync(a.Context()))
			restore := a.backUpMaster()
			catchUp(a, b)
			restore()
			a.must(cmp.Or(a.files().Mkdir("/other", 0o755), second(a.user.MakeVolume(a.Context(), "/other")))) // it takes the volume's number
			a.wantError(second(mirrorOnce(a, b, mirror.Options{})), "promote the target and add --undo-promotion")
			b.must(startPromotion(b, mirror.Options{}).wait())
			from, to := a, b
			if reverse {
				from, to = b, a
			}
			rounds, err := mirrorOnce(from, to, mirror.Options{UndoPromotion: !reverse, ForceFailback: reverse})
			a.must(err)
			if list, err := mirror.StatusOf(b.Context(), b.end()); err != nil || len(list) != 1 || rounds[0].Sent != 0 {
				t.Errorf("%s has %v after %v: %v", b.name, list, rounds, err)
			}
			catchUp(from, to)
		})
	}
}

func TestMirrorGoesOnBetweenTwoSources(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.fill('a')
		catchUp(a, b)
		restore := a.backUpMaster()
		b.must(startPromotion(b, mirror.Options{}).wait())
		b.put("work", 0, 10)
		catchUp(b, a)
		restore()
		a.wantError(second(mirrorOnce(b, a, mirror.Options{})), "--force-failback")
		a.must(second(mirrorOnce(b, a, mirror.Options{ForceFailback: true})))
		a.wantSameTree("the former source", a.tree(""), b.tree(""))
	})
}
