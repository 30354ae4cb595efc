package sim

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// conversion is an operator who follows docs/SECURITY.md to secure a running cluster.
type conversion struct {
	*round
	random *rand.Rand
	admin  *auth.Source
}

func (r *round) convert(random *rand.Rand) error {
	defer r.group.takeTurn()()
	c := &conversion{round: r, random: random}
	for _, step := range []func() error{c.begin, c.joinMasters, c.joinChunkservers, c.joinClients} {
		if err := step(); err != nil {
			return err
		}
	}
	r.keys.secured.Store(true)
	r.history.count("conversions")
	return nil
}

func (c *conversion) hesitate() {
	time.Sleep(upTo(c.random, oneOf(c.random, time.Millisecond, 100*time.Millisecond, time.Second)))
}

func (c *conversion) begin() error {
	c.history.note("the operator begins to secure the cluster")
	err := c.administer(healTime, func(ctx context.Context, conn *leader.Conn) error {
		_, err := auth.BeginSecuring(ctx, pb.NewSecurityClient(conn), c.dirOf(adminDir))
		if proto.KindOf(err) == proto.Exists { // an earlier attempt succeeded, and its key is lost
			return c.recoverAdmin()
		}
		return err
	})
	if err != nil {
		return fmt.Errorf("begin: %w", err)
	}
	c.admin, err = c.keepRenewed(auth.Options{Dir: c.dirOf(adminDir), Roles: auth.Roles})
	return err
}

func (c *conversion) recoverAdmin() error {
	master, err := auth.Open(auth.Options{Dir: c.dirOf(c.group.leader().name), Roles: auth.Roles})
	if err != nil {
		return err
	}
	c.history.count("administrators recovered with a master's credentials")
	return c.administerAs(master, 0, func(ctx context.Context, conn *leader.Conn) error {
		_, err := c.tryEnroll(ctx, conn, adminDir, auth.RoleAdmin, nil)
		return err
	})
}

// caOf returns the CA in a credentials file, or nothing if there is no such file.
func (c *conversion) caOf(name string, role auth.Role) []byte {
	text, _ := os.ReadFile(auth.File(c.dirOf(name), role))
	_, text, _ = bytes.Cut(text, []byte("BEGIN DISTRIFS CA"))
	text, _, _ = bytes.Cut(text, []byte("END DISTRIFS CA"))
	return text
}

// hasJoined is false also for a master that began a conversion which another has started over.
func (c *conversion) hasJoined(m *member) bool {
	return bytes.Equal(c.caOf(m.name, auth.RoleMaster), c.caOf(adminDir, auth.RoleAdmin))
}

// joinMasters includes the machines that may become members later.
func (c *conversion) joinMasters() error {
	for _, m := range someOf(c.random, maxMasters, c.group.all) {
		if c.hesitate(); c.hasJoined(m) {
			continue
		}
		restart := len(c.caOf(m.name, auth.RoleMaster)) > 0
		err := c.administerAs(c.admin, healTime, func(ctx context.Context, conn *leader.Conn) error {
			c.returnLeadership()
			_, err := c.tryEnroll(ctx, conn, m.name, auth.RoleMaster, nil)
			return err
		})
		if err != nil {
			return fmt.Errorf("join %s: %w", m.name, err)
		}
		if restart {
			c.history.note("%s restarts, to drop the credentials of another CA", m.name)
			m.kill()
			m.start()
		}
	}
	return nil
}

// returnLeadership tries to move it away from a master without credentials.
func (c *conversion) returnLeadership() {
	if c.hasJoined(c.group.leader()) {
		return
	}
	to := slices.DeleteFunc(slices.Clone(c.group.members()), func(m *member) bool { return !c.hasJoined(m) })
	if len(to) == 0 {
		c.history.violate(errors.New("no master has the CA that the administrator got"))
		return
	}
	_ = c.administer(0, func(ctx context.Context, conn *leader.Conn) error { // the caller repeats it
		return c.hasCaughtUp(ctx, conn, oneOf(c.random, to...))
	})
}

func (c *conversion) joinChunkservers() error {
	for _, name := range someOf(c.random, chunkServers, c.chunkservers[:]) {
		c.hesitate()
		if _, err := c.enroll(c.admin, name, auth.RoleChunkserver, nil); err != nil {
			return err
		}
	}
	return c.advance(pb.SecurityPhase_PHASE_CLIENTS)
}

func (c *conversion) joinClients() error {
	c.hesitate()
	joined, err := c.enroll(c.admin, adoptedDir, auth.RoleAdmin, nil)
	if err != nil {
		return err
	}
	// Commands have no session on which a master could tell them.
	c.keys.tools.Announce(joined.Peer.Cluster, &pb.SecurityState{Phase: pb.SecurityPhase_PHASE_CLIENTS})
	c.keys.tools.Adopt()
	c.hesitate()
	return c.advance(pb.SecurityPhase_PHASE_SECURE)
}

func (c *conversion) advance(to pb.SecurityPhase) error {
	err := c.administerAs(c.admin, healTime, func(ctx context.Context, conn *leader.Conn) error {
		reply, err := pb.NewSecurityClient(conn).ContinueSecuring(ctx, &pb.ContinueSecuringRequest{})
		if err == nil && reply.Phase < to {
			return fmt.Errorf("waiting for %v", reply.Waiting)
		}
		return proto.FromStatus(err)
	})
	if err != nil {
		return fmt.Errorf("advance to %v: %w", to, err)
	}
	c.history.note("the conversion has reached %v", to)
	return nil
}
