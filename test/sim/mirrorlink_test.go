package sim

import (
	"cmp"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/internal/tools/mirror"
	"github.com/distrifs/distrifs/proto"
)

// farAway puts a link between a site and the mirrors.
func (s *site) farAway(roundTrip time.Duration, rate int) {
	s.changeLink(func(w *wan) { *w = wan{prefix: "mirror", latency: roundTrip / 2, rate: rate} })
}

func (s *site) changeLink(change func(*wan)) { s.c.network.change(func() { change(&s.c.network.wan) }) }

func (s *site) carried() (bytes int) {
	s.c.network.mu.Lock()
	defer s.c.network.mu.Unlock()
	return s.c.network.wan.carried
}

// edit calls change with a file, which it creates if need be.
func (s *site) edit(name string, change func(*client.File) error) {
	s.Helper()
	f, err := s.user.OpenFile(s.Context(), s.path+"/"+name, unix.O_RDWR|unix.O_CREAT, 0o644)
	s.must(err)
	s.must(cmp.Or(change(f), f.Close()))
}

// reflink copies a whole file to an offset, as cp does.
func (s *site) reflink(from, to string, off int64) {
	s.Helper()
	s.edit(from, func(source *client.File) error {
		s.edit(to, func(dest *client.File) error {
			size := int64(source.Attr().Size)
			if n, err := source.CopyRange(s.Context(), dest, 0, off, size); err != nil || n != size {
				return fmt.Errorf("copied %d of %d bytes: %v", n, size, err)
			}
			return nil
		})
		return nil
	})
}

// The link works for 15 s at a time, which is less than a round needs.
func TestMirrorOutageRepeatsAFewSeconds(t *testing.T) {
	testsize.Long(t)
	const rate, size, uptime, repeated = 256 << 10, 6 << 20, 15 * time.Second, 5 // seconds
	fill := func(files int64) func(*site) {
		return func(a *site) {
			for i := range files {
				a.put(fmt.Sprint(i), 0, size/files)
			}
		}
	}
	for name, c := range map[string]struct {
		fill           func(*site)
		rewrite        bool
		to, from, kill bool
	}{
		"a rewritten file":       {fill: fill(1), rewrite: true, to: true},
		"several files, replies": {fill: fill(16), from: true},
		"small files, killed":    {fill: fill(96), kill: true},
		"a new file and its copies": {fill: func(a *site) {
			fill(1)(a)
			a.reflink("0", "1", 0)
			a.reflink("0", "2", 0)
		}, to: true, from: true},
	} {
		t.Run(name, func(t *testing.T) {
			twoSites(t, func(a, b *site) {
				if c.fill(a); c.rewrite {
					catchUp(a, b)
					c.fill(a)
				}
				b.farAway(50*time.Millisecond, rate)
				done := make(chan mirror.Round, 10)
				start := func() *command {
					return startMirror(a, b, mirror.Options{Every: time.Hour, Done: func(r mirror.Round) { done <- r }})
				}
				running, outages := start(), 0
				for time.Sleep(uptime); len(done) == 0; time.Sleep(uptime) {
					if outages++; outages > 6 {
						running.kill(b)
						a.Fatalf("the round has not ended after %d bytes", b.carried())
					}
					if c.kill {
						running.kill(b)
					}
					b.changeLink(func(w *wan) { w.downTo, w.downFrom = c.to, c.from })
					time.Sleep(leaseTime + 3*time.Second)
					if b.changeLink(func(w *wan) { w.downTo, w.downFrom = false, false }); c.kill {
						running = start()
					}
				}
				running.kill(b)
				if extra := b.carried() - size; outages == 0 || extra > outages*repeated*rate {
					a.Errorf("%d outages have cost %d s of the link", outages, extra/rate)
				}
				a.Logf("%d outages, %d bytes", outages, b.carried())
				b.wantSameTree("the round", b.tree((<-done).Snapshot), a.tree(""))
			})
		})
	}
}

// The time is fake, so it counts the round trips.
func TestMirrorPipelinesNames(t *testing.T) {
	testsize.Long(t)
	const names, roundTrip = 150, 100 * time.Millisecond
	twoSites(t, func(a, b *site) {
		ctx, files := a.Context(), a.files()
		a.must(cmp.Or(files.Mkdir("/v/new", 0o755), files.Mkdir("/v/cur", 0o755)))
		catchUp(a, b)
		b.farAway(roundTrip, 0)
		took := func() time.Duration {
			rounds, err := mirrorOnce(a, b, mirror.Options{})
			a.must(err)
			b.wantSameTree("the target", b.tree(""), a.tree(""))
			return rounds[0].Took
		}
		idle := took()
		flag := func(flags proto.InodeFlags) func(string) error {
			return func(n string) error {
				attr, err := a.user.Stat(ctx, "/v/cur/f"+n)
				return cmp.Or(err, a.user.SetFlags(ctx, root, attr.Inode, flags))
			}
		}
		for _, step := range []struct {
			what   string
			change func(n string) error
		}{
			{"new linked files", func(n string) error {
				return cmp.Or(files.WriteFile("/v/new/f"+n, []byte(n), 0o644), files.Link("/v/new/f"+n, "/v/l"+n))
			}},
			{"new directories", func(n string) error { return files.MkdirAll("/v/new/d"+n+"/sub", 0o755) }},
			{"renames", func(n string) error { return files.Rename("/v/new/f"+n, "/v/cur/f"+n) }},
			{"links to one file", func(n string) error { return files.Link("/v/l0", "/v/cur/l"+n) }},
			{"renames of directories", func(n string) error { return files.Rename("/v/new/d"+n, "/v/cur/d"+n) }},
			{"rotations", func(n string) error {
				return cmp.Or(files.Rename("/v/cur/d"+n, "/v/cur/old"+n), files.Rename("/v/l"+n, "/v/cur/d"+n))
			}},
			{"modes", func(n string) error {
				return cmp.Or(files.Chmod("/v/cur/f"+n, 0o600), files.Chmod("/v/cur/old"+n, 0o700))
			}},
			{"flags", flag(proto.Immutable)},
			{"cleared flags", flag(0)},
			{"removed links", func(n string) error { return files.Remove("/v/cur/l" + n) }},
			{"removed directories", func(n string) error { return files.RemoveAll("/v/cur/old" + n) }},
		} {
			for i := range names {
				a.must(step.change(fmt.Sprint(i)))
			}
			trips := (took() - idle) / roundTrip
			if a.Logf("%s: %d", step.what, trips); trips > names/2 {
				a.Errorf("%d %s took %d round trips", names, step.what, trips)
			}
		}
	})
}

// The target's chunks are twice as large as the source's.
func TestMirrorKeepsCopiesShared(t *testing.T) {
	testsize.Long(t)
	const size = 2*chunkSize + 5000
	twoSites(t, func(a, b *site) {
		ctx, files := a.Context(), a.files()
		wantSent := func(what string, want uint64) {
			a.Helper()
			if sent := catchUp(a, b); sent != want {
				a.Errorf("%s: sent %d bytes, want %d", what, sent, want)
			}
		}
		a.must(files.MkdirAll("/v/deep/er", 0o755))
		a.put("deep/er/old", 0, size)
		a.put("small", 0, 100)
		a.reflink("deep/er/old", "first", 0)
		a.must(files.Link("/v/first", "/v/link"))
		wantSent("the first round", size+100)

		a.reflink("small", "small copy", 0)
		a.reflink("deep/er/old", "second", 0)
		wantSent("copies of old files", 0)

		a.put("new", 0, size)
		a.reflink("new", "deep/er/new", 0)
		a.reflink("new", "second", 0)
		wantSent("copies of a new file, one over an old one", size)

		a.put("moved", 0, size)
		wantSent("a file", size)
		a.reflink("moved", "deep/moved", 0)
		a.must(files.Remove("/v/moved"))
		wantSent("a copy whose original is gone", 0)

		a.reflink("new", "changed", 0)
		a.put("changed", size, 10)
		a.reflink("new", "shorter", 0)
		a.must(files.Truncate("/v/shorter", size-1000))
		wantSent("copies with other ends", 5010+4000)

		a.put("repeats", 0, 2*chunkSize)
		a.edit("repeats", func(f *client.File) error { return second(f.CopyRange(ctx, f, 0, 4*chunkSize, 2*chunkSize)) })
		wantSent("a file that repeats itself", 2*chunkSize)

		a.reflink("new", "shifted", chunkSize)
		wantSent("a copy that is out of step with the target's chunks", size)

		a.put("first", 0, 10) // must leave its copies alone
		wantSent("a change of a copy", 4096)
	})
}

func TestMirrorSendsNoZeros(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		ctx := a.Context()
		wantSent := func(what string, want uint64) {
			a.Helper()
			if sent := catchUp(a, b); sent != want {
				a.Errorf("%s: sent %d bytes, want %d", what, sent, want)
			}
		}
		reserve := func(name string, off, n int64, keepSize bool) {
			a.edit(name, func(f *client.File) error { return f.Allocate(ctx, off, n, keepSize) })
		}
		reserve("large", 0, 4*chunkSize, false)
		reserve("small", 0, 5000, false)
		a.put("sparse", chunkSize, 4096)
		reserve("sparse", 2*chunkSize, 2*chunkSize, true)
		a.put("data", 0, 3*chunkSize)
		wantSent("reserved space", 3*chunkSize+4096)

		a.put("large", 2*chunkSize+chunkSize/2, 4096)
		reserve("large", 4*chunkSize, chunkSize, false)
		wantSent("a write into it", 4096)

		a.edit("data", func(f *client.File) error { return f.ZeroRange(ctx, 8192, 2*chunkSize, false) })
		wantSent("a zeroed range", 0)
	})
}

func TestMirrorReturnsSoonAfterALongOutage(t *testing.T) {
	testsize.Long(t)
	twoSites(t, func(a, b *site) {
		a.put("file", 0, 1<<20)
		b.farAway(0, 256<<10)
		var longest atomic.Int64
		running := startMirror(a, b, mirror.Options{Every: time.Hour, Failed: func(_ error, retryIn time.Duration) {
			longest.Store(max(longest.Load(), int64(retryIn)))
		}})
		defer running.kill(b)
		time.Sleep(2 * time.Second)
		b.changeLink(func(w *wan) { w.downTo, w.downFrom = true, true })
		time.Sleep(10 * time.Minute)
		if got := time.Duration(longest.Load()); got == 0 || got > 10*time.Second {
			a.Errorf("it has waited up to %v between attempts", got)
		}
	})
}
