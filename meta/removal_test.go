package meta_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// secureGroup is a secure group of masters, with an administrator's connection that follows it.
type secureGroup struct {
	*secured // the founder
	members  []*secured
	conn     *leader.Conn
}

// newSecureGroup gives each further master the named identity, which several may share.
func newSecureGroup(t *testing.T, names ...string) *secureGroup {
	first := initAndServe(t, 0)
	g := &secureGroup{first, []*secured{first}, first.as(credentialsOf(first.cfg.Dir), auth.RoleAdmin)}
	for i, name := range names {
		dir := t.TempDir()
		if earlier := slices.Index(names, name); earlier < i {
			noError(0, os.CopyFS(credentialsOf(dir), os.DirFS(credentialsOf(g.members[earlier+1].cfg.Dir))))
			noError(0, os.Chmod(auth.File(credentialsOf(dir), auth.RoleMaster), 0o600))
		} else {
			g.enroll(name, dir)
		}
		g.members = append(g.members, serveOnLoopback(t, meta.Config{Dir: dir, Join: first.address}))
	}
	g.awaitVoters(len(g.members))
	return g
}

func (g *secureGroup) enroll(name, dir string) {
	token := g.token(pb.NewSecurityClient(g.conn), &pb.CreateTokenRequest{Role: "master", Name: name})
	noError(auth.Join(g.t.Context(), auth.JoinOptions{Token: token, Masters: g.conn.Addresses(), Dir: credentialsOf(dir)}))
}

func (g *secureGroup) awaitVoters(n int) {
	g.soon("all vote", func(ctx context.Context) error {
		status, err := pb.NewMasterClient(g.conn).Status(ctx, &pb.StatusRequest{})
		if err == nil && (len(status.Masters) != n || slices.ContainsFunc(status.Masters, func(m *pb.MasterStatus) bool { return m.Role == "learner" || !m.Reachable })) {
			err = fmt.Errorf("the group is %v", status.Masters)
		}
		return err
	})
}

func (g *secureGroup) lead(m *secured) {
	g.soon("transfer", func(ctx context.Context) error {
		_, err := pb.NewMastersClient(g.conn).Transfer(ctx, &pb.TransferLeaderRequest{Address: m.address})
		return err
	})
}

// remove returns nil if the reply was lost.
func (g *secureGroup) remove(m *secured) (reply *pb.RemoveMasterReply) {
	g.soon("remove", func(ctx context.Context) (err error) {
		if reply, err = pb.NewMastersClient(g.conn).Remove(ctx, &pb.RemoveMasterRequest{Address: m.address}); proto.KindOf(proto.FromStatus(err)) == proto.NotFound {
			return nil
		}
		return err
	})
	return reply
}

func (g *secureGroup) revoked() (names string) {
	g.soon("list the identities", func(ctx context.Context) error {
		reply, err := pb.NewSecurityClient(g.conn).ListIdentities(ctx, &pb.ListIdentitiesRequest{})
		for _, id := range reply.GetIdentities() {
			if id.Revoked != 0 {
				names += id.Name
			}
		}
		return err
	})
	return names
}

func (g *secureGroup) wantRevoked(want string) {
	g.t.Helper()
	if got := g.revoked(); got != want {
		g.t.Fatalf("revoked: %q, want %q", got, want)
	}
}

func TestRemovingTheLeaderRevokesItAndItsHostCanReturn(t *testing.T) {
	t.Parallel()
	g := newSecureGroup(t, "b", "c")
	old := g.members[1]
	g.lead(old)
	if reply := g.remove(old); reply != nil && reply.Revoked != "b" {
		t.Errorf("the reply is %v", reply)
	}
	g.wantRevoked("b")
	g.soon("its credentials are refused", refusedWith("was revoked", listMasters(g.as(credentialsOf(old.cfg.Dir), auth.RoleMaster))))

	dir := t.TempDir()
	g.enroll("b", dir)
	serveOnLoopback(t, meta.Config{Dir: dir, Join: g.address})
	g.awaitVoters(3)
	g.wantRevoked("b")
}

func TestDeadMasterIsRevokedByALeaderThatNeverHeardIt(t *testing.T) {
	t.Parallel()
	g := newSecureGroup(t, "b", "c")
	dead := g.members[2]
	for _, m := range g.members {
		m.master.Close()
	}
	g.members[0].start()
	g.members[1].start()
	g.remove(dead)
	g.wantRevoked("c")

	dead.start()
	g.soon("it learns of its removal", func(context.Context) error {
		if member := string(noError(os.ReadFile(dead.cfg.Dir + "/member"))); !strings.Contains(member, "removed") {
			return fmt.Errorf("its directory says %q", member)
		}
		return nil
	})
}

func TestSharedIdentityEndsWithItsLastMaster(t *testing.T) {
	t.Parallel()
	g := newSecureGroup(t, "shared", "shared")
	if reply := g.remove(g.members[1]); reply != nil && !strings.Contains(reply.NotRevoked, "another master") {
		t.Errorf("the reply is %v", reply)
	}
	g.wantRevoked("")
	g.awaitVoters(2)
	g.remove(g.members[2])
	g.wantRevoked("shared")
}

func TestReplacingAMasterRevokesOnlyAnIdentityThatItGivesUp(t *testing.T) {
	t.Parallel()
	g := newSecureGroup(t, "b", "c")
	m := g.members[2]
	for _, c := range []struct{ joinAs, revoked string }{{"", ""}, {"d", "c"}} {
		m.master.Close()
		dir := t.TempDir()
		if c.joinAs == "" {
			noError(0, os.Rename(credentialsOf(m.cfg.Dir), credentialsOf(dir)))
		} else {
			g.enroll(c.joinAs, dir)
		}
		m.cfg.Dir = dir
		m.start()
		g.awaitVoters(3)
		// The leader revokes once the other members know of the change, which may be after they all vote.
		g.soon("the revocation", func(context.Context) error {
			if c.revoked != "" && g.revoked() == "" {
				return errors.New("no identity is revoked")
			}
			return nil
		})
		g.wantRevoked(c.revoked)
	}
}
