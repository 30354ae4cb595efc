package cluster

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// secureByDefault reports whether the cluster of a test that sets neither Secure nor Open is secure.
func secureByDefault() bool { return os.Getenv("DISTRIFS_TEST_SECURE") != "0" }

// hideDefaultCredentials keeps this process and its children away from the machine's credentials.
func hideDefaultCredentials() {
	os.Setenv(auth.SearchVariable, filepath.Join(os.DevNull, "credentials"))
	os.Unsetenv("DISTRIFS_CREDENTIALS")
	os.Unsetenv("DISTRIFS_SECURE")
}

// Secure reports whether the cluster was started as a secure one.
func (c *Cluster) Secure() bool { return c.o.Secure }

// AdminDir is the default location of credentials for Tool and all other jobs. In an open cluster it
// is empty until `distrifs secure` is run.
func (c *Cluster) AdminDir() string { return c.credentialsDir("admin") }

// Credentials is the administrator's value for client.Options.Credentials.
func (c *Cluster) Credentials() string {
	if _, err := os.Stat(auth.File(c.AdminDir(), auth.RoleAdmin)); err != nil {
		return auth.None
	}
	return c.AdminDir()
}

// credentialsDir is outside the data directories, so that a process keeps its identity when a test
// wipes, copies or restores those.
func (c *Cluster) credentialsDir(name string) string {
	return filepath.Join(c.Dir, "credentials", name)
}

// jobEnvironment is the environment of a job that acts as the administrator.
func (c *Cluster) jobEnvironment(cmd *exec.Cmd) []string {
	return append(cmd.Environ(), auth.SearchVariable+"="+c.AdminDir()+":"+c.credentialsDir("user"))
}

// ShareCredentials lets the jobs of one other user act as the administrator too. It needs root.
func (c *Cluster) ShareCredentials(uid int) {
	c.t.Helper()
	if c.o.Secure {
		c.Shell(filepath.Dir(c.AdminDir()), fmt.Sprintf("chmod o+x .; cp -a admin user; chown -R %d user", uid))
	}
}

// found creates the credentials of the first master and the administrator.
func (c *Cluster) found() {
	c.t.Helper()
	if _, err := auth.Found(auth.FoundOptions{MasterDir: c.Master.Credentials, AdminDir: c.AdminDir()}); err != nil {
		c.t.Fatal(err)
	}
}

// enroll gives a new process of a secure cluster its identity.
func (c *Cluster) enroll(name string, role auth.Role) {
	c.t.Helper()
	if c.o.Secure {
		c.Join(name, role, nil)
	}
}

// Reenroll gives a removed master a new identity, because the removal has revoked its own.
func (c *Cluster) Reenroll(master *Process) {
	c.t.Helper()
	if err := os.RemoveAll(master.Credentials); err != nil {
		c.t.Fatal(err)
	}
	c.enroll(master.Name, auth.RoleMaster)
}

// Join creates an identity and returns the directory of its credentials, for --credentials or
// client.Options.Credentials. The export may be nil. With the name of a Process, that is where the
// process looks.
func (c *Cluster) Join(name string, role auth.Role, export *pb.Export) (dir string) {
	c.t.Helper()
	token, dir := auth.NewJoinToken(role), c.credentialsDir(name)
	request := &pb.CreateTokenRequest{Role: string(role), Export: export, TtlSeconds: 3600, Name: name, Secret: token.Secret[:]}
	Until(c.t, StartLimit, name+" has joined", func() error {
		ctx, cancel := context.WithTimeout(context.Background(), StopLimit)
		defer cancel()
		conn, err := c.dialLeader(ctx)
		if err != nil {
			return err
		}
		defer conn.Close()
		info, err := pb.NewSecurityClient(conn).CreateToken(ctx, request)
		if err = proto.FromStatus(err); err == nil {
			copy(token.Fingerprint[:], info.CaFingerprint)
			_, err = auth.Join(ctx, auth.JoinOptions{Token: token, Masters: []string{conn.Target()}, Dir: dir, Dial: c.operator().dial})
		}
		if kind := proto.KindOf(err); err != nil && kind != proto.Unavailable && kind != proto.Timeout {
			c.t.Fatalf("join %s: %v", name, err)
		}
		return err
	})
	return dir
}

// DialMasters connects to the masters with the credentials in a directory, or with auth.None. It
// opens no session and does not wait for a leader. The caller closes the connection.
func (c *Cluster) DialMasters(ctx context.Context, credentials string) (*leader.Conn, error) {
	source, err := auth.Open(auth.Options{Dir: credentials, Roles: auth.Roles})
	if err != nil {
		return nil, err
	}
	masters, err := leader.ParseAddresses(c.MasterList())
	if err != nil {
		return nil, err
	}
	source.RenewIfDue(ctx, masters, c.operator().dial)
	return leader.Dial(c.MasterList(), source.DialOption(), grpc.WithContextDialer(c.operator().dial))
}
