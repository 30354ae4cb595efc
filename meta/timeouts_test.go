package meta

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto/pb"
)

// getAttrTakes measures how long a new session waits for an inode.
func (c *cluster) getAttrTakes(ino uint64) time.Duration {
	other, began := c.connect(&pb.Hello{}), time.Now()
	defer other.vanish()
	must[*pb.AttrReply](c.t)(other.api().GetAttr(c.t.Context(), &pb.GetAttrRequest{Caller: other.asks(), Inode: ino}))
	return time.Since(began)
}

func TestSuccessorWaitsOutLongerLeases(t *testing.T) {
	for _, lease := range []time.Duration{time.Second, 0} {
		inCluster(t, 3, withLeases, func(c *cluster) {
			c.holder().mayHoldAnything().vanish()
			c.master.cfg.LeaseTime, c.master.cfg.SessionTimeout = lease, 4*time.Second
			c.nextTerm()
			c.nextTerm() // the first successor must pass the longer values on
			if took := c.getAttrTakes(1); took < 10*time.Second || took > 11*time.Second {
				c.t.Errorf("with a lease time of %v the absent session was awaited for %v", lease, took)
			}
		})
	}
}

func TestSuccessorWithoutLeasesRecallsInheritedOnes(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		one := c.holder()
		ino := one.mkdir(1, "d").Attr.Inode
		one.vanish()
		c.master.cfg.LeaseTime = 0
		c.nextTerm()
		one = c.connect(&pb.Hello{Resume: one.welcome.Session, Leases: true, Exclusive: []uint64{ino}})
		defer one.vanish()
		if grants := one.lookup(1, "d").Grants; grants != nil {
			c.t.Errorf("granted %v", grants)
		}
		done := later(func() { c.getAttrTakes(ino) })
		stillWaits(c.t, done)
		one.answers(one.recall())
		<-done
	})
}

func TestSuccessorWaitsOutLongerChunkserverLeases(t *testing.T) {
	inCluster(t, 3, Config{DeadAfter: time.Minute}, func(c *cluster) {
		c.master.cfg.DeadAfter = 5 * time.Second
		began := time.Now()
		c.nextTerm(2)
		for !c.master.term.nodes.PresumedDead(2) {
			time.Sleep(time.Second / 2)
		}
		if took := time.Since(began); took != time.Minute {
			c.t.Errorf("the chunkserver was presumed dead after %v", took)
		}
	})
}

func TestFrequentFailoversDoNotKeepADeadSessionAlive(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		dead, late := c.holder().mayHoldAnything(), c.holder().mayHoldAnything()
		dead.vanish()
		late.vanish()
		for range 2 {
			c.nextTerm()
			time.Sleep(4500 * time.Millisecond)
		}
		c.nextTerm()
		late.resume().vanish() // which renews its leases
		c.nextTerm()
		if took := c.getAttrTakes(1); took < 10*time.Second {
			c.t.Errorf("a session that had resumed was awaited for only %v", took)
		}
	})
	inCluster(t, 3, withLeases, func(c *cluster) {
		c.holder().mayHoldAnything().vanish()
		for range 2 {
			c.nextTerm()
			time.Sleep(4500 * time.Millisecond)
		}
		c.nextTerm()
		if took := c.getAttrTakes(1); took != 2*time.Second {
			c.t.Errorf("after 8 s of silence the session was awaited for %v more", took)
		}
	})
}

func TestTimeoutsAreLoggedWhenATermBegins(t *testing.T) {
	inCluster(t, 0, Config{LeaseTime: time.Second}, func(c *cluster) {
		logged := func() (t state.Timeouts) {
			c.master.store.Read(func(st *state.State) { t = st.Timeouts() })
			return t
		}
		want := state.Timeouts{Lease: time.Second, Session: 30 * time.Second, DeadAfter: 10 * time.Second}
		if logged() != want {
			c.t.Errorf("logged %+v", logged())
		}
	})
}
