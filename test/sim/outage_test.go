package sim

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// In an outage the whole site loses power while a synced file is being written. Some of its
// chunkservers come back with an old copy of their disk, and others with garbled sectors.

const (
	outageBlocks = 16
	outageFile   = "65536n"
	longAbsence  = 3 * time.Minute // beyond every timer of the master
)

type outage struct {
	*scene
	random  *rand.Rand
	ino     proto.InodeID
	holders []*machine
	old     []*disk.Mem // of each holder, from before the last overwrite
}

// beginOutage leaves all machines without power.
func (s *scene) beginOutage(seed uint64) *outage {
	o, m := &outage{scene: s, random: rand.New(rand.NewPCG(seed, 3))}, s.c.mounts[0]
	f := s.newFile(m, proto.RootInode, "db")
	put := func(b byte, blocks int) {
		s.write(f, b, blocks*pageSize, 0)
		s.must(f.Sync(s.Context()))
	}
	put('o', outageBlocks)
	time.Sleep(upTo(o.random, 10*time.Second)) // the copies may be of replicas that are being written
	o.ino, o.holders = f.Inode(), s.holders()
	for _, h := range o.holders {
		o.old = append(o.old, h.copyDisk(o.random.Uint64()))
	}
	put('n', outageBlocks)
	time.Sleep(12 * time.Second) // so that the master knows the copies to be old
	put('n', 1)
	s.blackOut(o.random)
	return o
}

func (s *scene) site() []*machine { return append([]*machine{s.c.master}, s.c.chunks...) }

func (s *scene) blackOut(random *rand.Rand) {
	for _, m := range s.c.mounts {
		if !m.lost {
			m.lose(s.c)
		}
	}
	for _, m := range s.site() {
		m.lose(random.Uint64())
	}
}

// garble durably fills a sector in one block of each replica on a machine that is down.
func (s *scene) garble(m *machine, block int, with byte) {
	for _, name := range chunkFiles(m.disk, "/disk") {
		f, err := m.disk.OpenFile(name, os.O_RDWR, 0)
		s.must(err)
		s.must(f.WriteSynced(bytes.Repeat([]byte{with}, 512), int64(block)*pageSize+1024))
		s.must(f.Close())
	}
}

func (o *outage) power(machines ...*machine) {
	for _, m := range machines {
		m.power(fork(o.random))
	}
}

func (o *outage) allBut(machines ...*machine) []*machine {
	return slices.DeleteFunc(o.site(), func(m *machine) bool { return slices.Contains(machines, m) })
}

// readable reports whether the file can be read now. It must never have the wrong bytes.
func (o *outage) readable() bool {
	o.Helper()
	m, err := o.c.dial(o.Context(), o.c.uniqueName("reader"), 5*time.Second)
	o.must(err)
	defer m.close()
	got, f := make([]byte, outageBlocks*pageSize), o.open(m, o.ino)
	defer f.Close()
	if _, err = f.ReadAt(got, 0); err == nil && bytes.Count(got, []byte{'n'}) != len(got) {
		o.Fatalf("the file reads without an error, but only %d of its bytes are right", bytes.Count(got, []byte{'n'}))
	}
	return err == nil
}

// wantHealed checks the file, its replicas and the number of files in quarantine.
func (o *outage) wantHealed(content string, quarantined int) {
	o.Helper()
	m := o.mount()
	o.must(o.c.healed(m, false))
	o.want(o.open(m, o.ino), content)
	o.must(o.c.compareReplicas())
	kept := 0
	for _, c := range o.c.chunks {
		files, err := c.view(nil).disk.ReadDir("/disk/quarantine")
		o.must(err)
		kept += len(files)
	}
	if kept != quarantined {
		o.Errorf("%d files are in quarantine, want %d", kept, quarantined)
	}
}

// events counts the events that contain text, with files named.
func (s *scene) events(text string) (count int) {
	conn, err := leader.Dial(s.c.group.addresses(nil), s.c.dialOptions("inspector")...)
	s.must(err)
	defer conn.Close()
	reply, err := pb.NewMonitorClient(conn).Activity(s.Context(), &pb.ActivityRequest{NameFiles: true})
	s.must(err)
	for _, e := range reply.Events {
		if strings.Contains(e.Detail, text) {
			count++
		}
	}
	return count
}

// accept checks that the file is lost until an operator accepts what is left.
func (o *outage) accept() {
	o.Helper()
	m := o.mount()
	if v := diagnosis.Of(o.c.leaderStatus(), time.Now()); o.readable() || problem(v, "missing_chunks") == "" {
		o.Fatalf("the file is not reported as lost: %v", v)
	}
	var remedy string
	o.must(second(m.client.Fsck(o.Context(), true, func(f *pb.FsckFinding) {
		if !f.BeyondAccept {
			remedy += f.Remedy
		}
	})))
	if !strings.Contains(remedy, "fsck --accept") || o.readable() {
		o.Fatalf("fsck --repair has made it readable, or gives the remedy %q", remedy)
	}
	summary, err := m.client.FsckWith(o.Context(), &pb.FsckRequest{Accept: true}, func(*pb.FsckFinding) {})
	if o.must(err); summary.Lost != 0 || summary.Healed != 1 {
		o.Fatalf("fsck --accept: %v", summary)
	}
}

// What happens to the three holders: r is restored, g is garbled in a block of its own, and a point
// is spared.
var outageDamage = []string{"r..", "ggg", "rgg", "rr.", "g..", "rg.", "gg."}

// Each case is one kind of damage with one of the 24 orders in which the master and the holders can
// return. The seed places the damage in the chain, the long absences and further power cuts.
func TestSiteOutageKeepsTheBestData(t *testing.T) {
	const orders = 24
	for seed := range testsize.Seeds(t, len(outageDamage), len(outageDamage)*orders) {
		damage := outageDamage[seed%len(outageDamage)] // 7 and 24 are coprime, so all pairs occur
		t.Run(fmt.Sprint(seed, " ", damage), func(t *testing.T) {
			stage(t, func(s *scene) {
				o := s.beginOutage(uint64(seed))
				waiting := []*machine{s.c.master}
				for i, at := range o.random.Perm(replicas) {
					switch h := o.holders[at]; damage[i] {
					case 'r':
						h.disk = o.old[at]
					case 'g':
						s.garble(h, 1+4*i+o.random.IntN(4), oneOf[byte](o.random, 0, 'x'))
					}
					waiting = append(waiting, o.holders[at])
				}
				up := o.allBut(waiting...)
				o.power(up...)
				for order := seed % orders; len(waiting) > 0; {
					next := order % len(waiting)
					order, up = order/len(waiting), append(up, waiting[next])
					o.power(waiting[next])
					waiting = slices.Delete(waiting, next, next+1)
					if coin(o.random) {
						time.Sleep(upTo(o.random, oneOf(o.random, 50*time.Millisecond, 10*time.Second)))
						s.c.losePower(up, 100*time.Millisecond)
					}
					if len(waiting) > 0 && slices.Contains(up, s.c.master) && o.random.IntN(4) > 0 {
						time.Sleep(longAbsence)
						o.readable()
					}
				}
				o.wantHealed(outageFile, 0)
			})
		})
	}
}

func TestOldCopiesWaitForTheOperator(t *testing.T) {
	t.Run("all are old", func(t *testing.T) {
		stage(t, func(s *scene) {
			o := s.beginOutage(1)
			for i, h := range o.holders {
				h.disk = o.old[i]
			}
			o.power(s.site()...)
			time.Sleep(longAbsence)
			s.c.losePower(s.site(), time.Second)
			time.Sleep(longAbsence)
			o.accept()
			o.wantHealed("65536o", 0)
			if s.events(`chunk 0 of "/db" continues from a copy`) != 1 {
				s.Error("no event names the file")
			}
		})
	})
	t.Run("the others stay away", func(t *testing.T) {
		stage(t, func(s *scene) {
			o := s.beginOutage(2)
			o.holders[0].disk = o.old[0]
			o.power(o.allBut(o.holders[1:]...)...)
			time.Sleep(longAbsence)
			o.accept()
			o.power(o.holders[1:]...)
			o.wantHealed("65536o", 0)
		})
	})
}

// Once a copy has registered, the disk that it replaced counts as a copy too.
func TestLatestCopyIsAccepted(t *testing.T) {
	for latest := range replicas {
		stage(t, func(s *scene) {
			o := s.beginOutage(uint64(latest))
			holder, original := o.holders[latest], o.holders[latest].disk
			for i, h := range o.holders {
				h.disk = o.old[i]
			}
			o.power(s.site()...)
			time.Sleep(time.Minute)
			holder.lose(1)
			holder.disk = original
			o.power(holder)
			time.Sleep(time.Minute)
			o.accept()
			o.wantHealed(outageFile, replicas-1)
		})
	}
}

func TestTornReplicaAloneWaitsForTheOperator(t *testing.T) {
	stage(t, func(s *scene) {
		o := s.beginOutage(1)
		s.garble(o.holders[0], 2, 'x')
		o.power(o.allBut(o.holders[1:]...)...)
		time.Sleep(longAbsence)
		o.accept()
		s.want(s.open(s.mount(), o.ino), "9216n 512x 55808n")
		o.power(o.holders[1:]...)
	})
}

func TestGuessKeepsTheLosersAndNamesTheFile(t *testing.T) {
	stage(t, func(s *scene) {
		o := s.beginOutage(1)
		for i, h := range o.holders {
			s.garble(h, 2, 'x'+byte(i))
		}
		o.power(s.site()...)
		m := s.mount()
		s.must(s.c.healed(m, false))
		won := make([]byte, 1)
		s.must(second(s.open(m, o.ino).ReadAt(won, 2*pageSize+1024)))
		o.wantHealed(fmt.Sprintf("9216n 512%s 55808n", won), replicas-1)
		if s.events(`chunk 0 of "/db" continues from`) != 1 {
			s.Error("no event names the file")
		}
	})
}

func TestPowerCutDoesNotFloodTheEvents(t *testing.T) {
	stage(t, func(s *scene) {
		o := &outage{scene: s, random: rand.New(rand.NewPCG(1, 1))}
		for i := range 40 {
			f := s.newFile(s.c.mounts[0], proto.RootInode, fmt.Sprint(i))
			s.write(f, 'n', outageBlocks*pageSize, 0)
			s.must(f.Sync(s.Context()))
			o.ino = f.Inode()
		}
		s.blackOut(o.random)
		for i, m := range s.c.chunks {
			s.garble(m, i, 'x')
		}
		o.power(s.site()...)
		o.wantHealed(outageFile, 0)
		if n := s.events(" continues "); n == 0 || n > 5 {
			s.Errorf("%d events tell of the 40 chunks", n)
		}
	})
}
