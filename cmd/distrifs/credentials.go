package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The roles that a command uses, by preference, when a directory holds several.
var (
	adminRoles = []auth.Role{auth.RoleAdmin, auth.RoleMaster, auth.RoleClient}
	fileRoles  = []auth.Role{auth.RoleClient, auth.RoleAdmin}
)

// login selects the credentials of a command. It travels in the context, because a command may
// reach several clusters and the default location depends on the cluster's address.
type login struct {
	dir   string // the value of --credentials
	roles []auth.Role
}

type loginKey struct{}

func withLogin(ctx context.Context, dir string, roles []auth.Role) context.Context {
	return context.WithValue(ctx, loginKey{}, login{dir, roles})
}

func loginOf(ctx context.Context) login {
	if l, ok := ctx.Value(loginKey{}).(login); ok {
		return l
	}
	return login{dir: auth.None}
}

// addLogin makes a command run with the credentials that *dir selects.
func addLogin(c *cobra.Command, dir *string, roles []auth.Role) {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		c.SetContext(withLogin(c.Context(), *dir, roles))
		return run(c, args)
	}
}

// open finds the credentials for the cluster of these masters. There may be none.
func (l login) open(masters string) (*auth.Source, error) {
	return auth.Open(auth.Options{Dir: l.dir, Search: auth.SearchPath(masters), Roles: l.roles})
}

// option returns the value of client.Options.Credentials that selects the same identity as open.
func (l login) option(masters string) (string, error) {
	source, err := l.open(masters)
	if err != nil {
		return "", err
	}
	if found := source.Credentials(); found != nil {
		return found.Path, nil
	}
	return l.dir, nil
}

// destination returns the directory in which a command saves new credentials.
func (l login) destination() (string, error) {
	switch l.dir {
	case "":
		return auth.DefaultDir()
	case auth.None:
		return "", errors.New("--credentials none: the new credentials need a directory")
	}
	return l.dir, nil
}

// shellWord quotes text for a command line that the user is to paste.
func shellWord(text string) string {
	if plainWord.MatchString(text) {
		return text
	}
	return "'" + strings.ReplaceAll(printable(text), "'", `'\''`) + "'"
}

var plainWord = regexp.MustCompile(`^[\w./:,@=+-]+$`)

func credentialsDir(dir string) string { return filepath.Join(dir, "credentials") }

// securityClient calls the Security service of the leader.
type securityClient struct {
	pb.SecurityClient
	conn *masterConn
}

func dialSecurity(ctx context.Context, masters string) (securityClient, error) {
	conn, err := dialMasters(ctx, masters)
	return securityClient{pb.NewSecurityClient(conn), conn}, err
}

// withSecurity runs a command that administers identities.
func withSecurity(ctx context.Context, masters string, run func(securityClient) error) error {
	c, err := dialSecurity(ctx, masters)
	if err != nil {
		return err
	}
	defer c.conn.Close()
	switch err = run(c); {
	case err != nil && ctx.Err() != nil:
		return context.Cause(ctx)
	case predates(err):
		return fmt.Errorf("the master at %s predates secure clusters; upgrade it first", printable(c.conn.Target()))
	}
	return err
}

// predates reports whether gRPC itself, and not the master's code, found no such method.
func predates(err error) bool {
	return proto.KindOf(err) == proto.NotSupported && unimplemented.MatchString(proto.ToFailure(err).Detail)
}

var unimplemented = regexp.MustCompile(`unknown (service|method)|not implemented`)

// call repeats an idempotent RPC through elections.
func call[Request, Reply any](ctx context.Context, c securityClient, rpc func(context.Context, Request, ...grpc.CallOption) (Reply, error), request Request) (reply Reply, err error) {
	err = repeatChange(ctx, c.conn.Conn, func(ctx context.Context) (err error) {
		reply, err = rpc(ctx, request)
		return err
	})
	return reply, err
}
