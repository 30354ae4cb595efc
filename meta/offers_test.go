package meta

import (
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

// offer is the key under which a disk cache may keep a file. The zero value is a refusal.
type offer struct{ epoch, change uint64 }

// obliging makes a client answer all recalls, until the test ends.
func (c *cluster) obliging(hello *pb.Hello) *client {
	one := c.connect(hello)
	go func() {
		for recall := one.recall(); recall != nil; recall = one.recall() {
			_ = one.send(&pb.SessionRequest{Request: &pb.SessionRequest_Returned{
				Returned: &pb.Returned{Number: recall.Number, Keep: recall.Keep, Inodes: recall.Inodes},
			}})
		}
	}()
	return one
}

func (c *cluster) cacher() *client { return c.obliging(&pb.Hello{Leases: true, DiskCache: true}) }

func (one *client) offerOf(ino uint64) offer {
	one.c.t.Helper()
	reply := must[*pb.AcquireReply](one.c.t)(one.acquire(ino, pb.LeaseMode_LEASE_SHARED))
	if g := reply.Grants; g.GetCacheEpoch() != 0 && !slices.Contains(g.Withheld, ino) {
		return offer{g.CacheEpoch, reply.Attr.Change}
	}
	return offer{}
}

// askForOffer does what a client does before it reads a file whose offer was withheld.
func (one *client) askForOffer(ino uint64) {
	one.c.t.Helper()
	must[*pb.AttrReply](one.c.t)(one.api().GetAttr(one.c.t.Context(), &pb.GetAttrRequest{Caller: one.asks(), Inode: ino}))
}

func (one *client) mustOffer(ino uint64) offer {
	one.c.t.Helper()
	o := one.offerOf(ino)
	if o == (offer{}) {
		one.c.t.Fatal("the file is not offered")
	}
	return o
}

func (one *client) wantWithheld(ino uint64) {
	one.c.t.Helper()
	if o := one.offerOf(ino); o != (offer{}) {
		one.c.t.Errorf("the file is offered as %v", o)
	}
}

func (one *client) wantOutdated(ino uint64, old offer) {
	one.c.t.Helper()
	if one.mustOffer(ino) == old {
		one.c.t.Errorf("the file is still offered as %v", old)
	}
}

func (one *client) release(ino uint64) {
	one.c.t.Helper()
	must[*pb.ReleaseReply](one.c.t)(one.api().Release(one.c.t.Context(), &pb.ReleaseRequest{
		Caller: one.changes(), Closed: []*pb.OpenCount{{Inode: ino, Count: 1}},
	}))
}

// prepareWrite does what a client does before it overwrites a file without a commit.
func (one *client) prepareWrite(ino uint64) {
	one.c.t.Helper()
	if opened := one.openForWriting(ino); len(opened.Grants.GetExclusive()) == 0 {
		must[*pb.AcquireReply](one.c.t)(one.acquire(ino, pb.LeaseMode_LEASE_EXCLUSIVE))
	}
}

// closedFile writes a file through a session that then ends.
func (c *cluster) closedFile() uint64 {
	one := c.connect(&pb.Hello{})
	f := one.file("f")
	one.write(f)
	one.leave()
	return f.Attr.Inode
}

func TestDeadWriterOutdatesOffer(t *testing.T) {
	for name, failover := range map[string]struct{ before, after bool }{
		"in one term": {}, "offered in an earlier term": {before: true}, "never resumes": {after: true},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, withLeases, func(c *cluster) {
				reader := c.cacher()
				f := c.closedFile()
				old := reader.mustOffer(f)
				if reader.leave(); failover.before {
					c.crash(1)
				}
				writer := c.obliging(&pb.Hello{Leases: true})
				writer.prepareWrite(f)
				if writer.vanish(); failover.after {
					c.crash(2)
				}
				time.Sleep(2 * time.Minute)
				reader = c.cacher()
				defer reader.vanish()
				if failover.after {
					reader.wantWithheld(f)
					reader.askForOffer(f)
				}
				reader.wantOutdated(f, old)
			})
		})
	}
}

func TestOfferOutlastsFailoverAndOpens(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		f, reader := c.closedFile(), c.cacher()
		old := reader.mustOffer(f)
		reader.leave()
		c.crash(1)
		idle := c.obliging(&pb.Hello{Leases: true})
		idle.openForWriting(f)
		idle.leave()
		reader = c.cacher()
		defer reader.vanish()
		if now := reader.mustOffer(f); now != old {
			c.t.Errorf("offered as %v after %v", now, old)
		}
	})
}

// Only the first write after an offer is logged, and none in a cluster without disk caches.
func TestWritesAreAnnouncedOnlyAfterAnOffer(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		f := c.closedFile()
		writer := c.obliging(&pb.Hello{Leases: true})
		defer writer.vanish()
		change := writer.lookup(1, "f").Attr.Change
		write := func(announcements uint64) {
			c.t.Helper()
			writer.prepareWrite(f)
			writer.release(f)
			got := writer.lookup(1, "f").Attr.Change
			if got != change+announcements {
				c.t.Errorf("change counter %d after %d, want %d announcements", got, change, announcements)
			}
			change = got
			writer.returns(0, keepNone, f)
			time.Sleep(time.Second)
		}
		write(0)
		reader := c.cacher()
		defer reader.vanish()
		for range 2 {
			reader.mustOffer(f)
			write(1)
			write(0)
		}
	})
}

func TestOwnFileIsOfferedOnlyWhenClosed(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		one := c.cacher()
		defer one.vanish()
		created := one.file("f")
		f := created.Attr.Inode
		one.write(created)
		one.wantWithheld(f)
		one.release(f)
		old := one.mustOffer(f) // under the exclusive lease
		one.prepareWrite(f)
		one.wantWithheld(f)
		one.release(f)
		one.wantOutdated(f, old)
	})
}

func TestWriterWithoutLeasesOutdatesOffer(t *testing.T) {
	for name, open := range map[string]func(c *cluster, f uint64) *client{
		"opens": func(c *cluster, f uint64) *client {
			one := c.connect(&pb.Hello{})
			one.openForWriting(f)
			return one
		},
		"creates": func(c *cluster, _ uint64) *client {
			one := c.connect(&pb.Hello{})
			must[*pb.CreateReply](c.t)(one.api().Create(c.t.Context(), &pb.CreateRequest{
				Caller: one.changes(), Parent: 1, Name: []byte("f"), Open: true, Flags: syscall.O_WRONLY,
			}))
			return one
		},
		"replaces a crashed mount": func(c *cluster, f uint64) *client {
			return c.connect(&pb.Hello{Replaces: 1 << 60, Open: []*pb.OpenCount{{Inode: f, Count: 1}}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, withLeases, func(c *cluster) {
				f, reader := c.closedFile(), c.cacher()
				defer reader.vanish()
				old := reader.mustOffer(f)
				writer := open(c, f)
				writer.openUse(f, pb.OpenUse_USE_READ) // a hint, on which nothing may depend
				reader.wantWithheld(f)
				writer.vanish()
				time.Sleep(2 * time.Minute)
				reader.wantOutdated(f, old)
			})
		})
	}
}

// An exclusive lease excludes absent holders of leases, but no writer without them.
func TestFileOfAnAbsentWriterIsWithheld(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		f, reader, writer := c.closedFile(), c.cacher(), c.connect(&pb.Hello{})
		writer.openForWriting(f)
		must[*pb.AcquireReply](c.t)(reader.acquire(f, pb.LeaseMode_LEASE_EXCLUSIVE))
		reader.vanish()
		writer.vanish()
		c.crash(1)
		reader = c.obliging(&pb.Hello{Leases: true, DiskCache: true, Resume: reader.welcome.Session, Exclusive: []uint64{f}})
		defer reader.vanish()
		reader.wantWithheld(f)
	})
}

func (one *client) openUse(ino uint64, use pb.OpenUse) {
	returned := &pb.Returned{Uses: []*pb.OpenCount{{Inode: ino, Use: use}}}
	if err := one.send(&pb.SessionRequest{Request: &pb.SessionRequest_Returned{Returned: returned}}); err != nil {
		one.c.t.Error(err)
	}
	synctest.Wait()
}

// Neither a cached reader nor an open may cost an expired session its writes.
func TestReclaimOutdatesOffer(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		f, reader := c.closedFile(), c.cacher()
		defer reader.vanish()
		expired := c.obliging(&pb.Hello{Leases: true})
		expired.prepareWrite(f)
		expired.vanish()
		time.Sleep(2 * time.Minute)
		old := reader.mustOffer(f)

		idle := c.connect(&pb.Hello{})
		idle.openForWriting(f)
		idle.leave()
		reader.wantOutdated(f, old)
		old = reader.mustOffer(f)

		back := c.obliging(&pb.Hello{Leases: true})
		for range 2 { // the first reply may be lost
			must[*pb.ReclaimReply](c.t)(pb.NewRecoveryClient(c.conn).Reclaim(c.t.Context(), &pb.ReclaimRequest{
				Caller: back.asks(), Expired: expired.welcome.Session, Inode: f, Change: old.change, Open: true,
			}))
		}
		back.vanish()
		time.Sleep(2 * time.Minute)
		reader.wantOutdated(f, old)
	})
}

func TestFileIsWithheldUntilItsDeadWriterIsFenced(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		f, reader := c.closedFile(), c.cacher()
		defer reader.vanish()
		writer := c.obliging(&pb.Hello{Leases: true})
		writer.prepareWrite(f)
		for _, n := range c.nodes {
			n.kill()
		}
		writer.vanish()
		time.Sleep(2 * time.Minute)
		reader.wantWithheld(f)
		for _, n := range c.nodes {
			n.start()
		}
		time.Sleep(2 * time.Minute)
		reader.mustOffer(f)
	})
}

// Until then, a late write or a resync could change the data under the key.
func TestFileOfAWriterThatDiedWithTheMasterIsFencedBeforeAnOffer(t *testing.T) {
	for name, failovers := range map[string]int{"in the term of the expiry": 1, "in a later term": 2} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, 3, withLeases, func(c *cluster) {
				f := &pb.CreateReply{Attr: &pb.Attr{Inode: c.closedFile()}}
				c.cacher().leave()
				writer := c.obliging(&pb.Hello{Leases: true})
				writer.prepareWrite(f.Attr.Inode)
				written := writer.locate(f).Version
				writer.vanish()
				for i := range failovers {
					c.crash(uint64(1 + i))
					time.Sleep(2 * time.Minute)
				}
				reader := c.cacher()
				defer reader.vanish()
				reader.wantWithheld(f.Attr.Inode)
				for range 2 {
					reader.askForOffer(f.Attr.Inode)
					if reader.mustOffer(f.Attr.Inode); reader.locate(f).Version != written+1 {
						c.t.Errorf("written at version %d, and offered at %d", written, reader.locate(f).Version)
					}
				}
			})
		})
	}
}

// In such a term, a file that is open already is written without any request.
func TestTermWithoutLeasesOutdatesAllOffers(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		f, reader := c.closedFile(), c.cacher()
		old := reader.mustOffer(f)
		reader.leave()
		c.cfg.LeaseTime = 0
		c.crash(1)
		c.holder().leave()
		c.cfg.LeaseTime = withLeases.LeaseTime
		c.crash(2)
		reader = c.cacher()
		defer reader.vanish()
		reader.wantOutdated(f, old)
	})
}
