package login

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/distrifs/distrifs/internal/auth"
)

// The roles that a command uses, by preference, when a directory holds several.
var (
	AdminRoles  = []auth.Role{auth.RoleAdmin, auth.RoleMaster, auth.RoleViewer, auth.RoleClient}
	VolumeRoles = []auth.Role{auth.RoleAdmin, auth.RoleClient}
	FileRoles   = []auth.Role{auth.RoleClient, auth.RoleAdmin}
)

// Login selects the credentials of a command. It travels in the context, because a command may
// reach several clusters and the default location depends on the cluster's address.
type Login struct {
	Dir   string // the value of --credentials
	Roles []auth.Role

	mountMasters, mountDir string // see WithMount
}

type contextKey struct{}

// With returns a context that selects the credentials in dir.
func With(ctx context.Context, dir string, roles []auth.Role) context.Context {
	return context.WithValue(ctx, contextKey{}, Login{Dir: dir, Roles: roles})
}

// WithMount returns a context that selects a mount's credentials for its masters, and for no other
// cluster. --credentials overrides them.
func WithMount(ctx context.Context, masters, dir string) context.Context {
	l := From(ctx)
	l.mountMasters, l.mountDir = masters, dir
	return context.WithValue(ctx, contextKey{}, l)
}

func (l Login) dirFor(masters string) string {
	if l.Dir == "" && strings.HasPrefix(masters+",", l.mountMasters+",") { // other members may follow
		return l.mountDir
	}
	return l.Dir
}

// From returns the selection in ctx. The default is no credentials.
func From(ctx context.Context) Login {
	if l, ok := ctx.Value(contextKey{}).(Login); ok {
		return l
	}
	return Login{Dir: auth.None}
}

// Attach makes a command run with the credentials that *dir selects.
func Attach(c *cobra.Command, dir *string, roles []auth.Role) {
	run := c.RunE
	c.RunE = func(c *cobra.Command, args []string) error {
		c.SetContext(With(c.Context(), *dir, roles))
		return run(c, args)
	}
}

// Open finds the credentials for the cluster of these masters. There may be none.
func (l Login) Open(masters string) (*auth.Source, error) {
	return auth.Open(auth.Options{Dir: l.dirFor(masters), Search: auth.SearchPath(masters), Roles: l.Roles})
}

// Option returns the value of client.Options.Credentials that selects the same identity as Open.
func (l Login) Option(masters string) (string, error) {
	source, err := l.Open(masters)
	if err != nil {
		return "", err
	}
	if found := source.Credentials(); found != nil {
		return found.Path, nil
	}
	return l.dirFor(masters), nil
}

// ExplainViewer replaces the error of a session that could not be opened, if the user has only a
// viewer's credentials. It would tell them to get credentials.
func (l Login) ExplainViewer(masters string, err error) error {
	find := func(roles ...auth.Role) *auth.Credentials {
		if source, err := (Login{Dir: l.dirFor(masters), Roles: roles}).Open(masters); err == nil {
			return source.Credentials()
		}
		return nil
	}
	if viewer := find(auth.RoleViewer); viewer != nil && find(FileRoles...) == nil {
		return fmt.Errorf("%q has the role viewer, and this needs the role client or admin; 'distrifs status' shows a viewer the free space", viewer.Peer.Name)
	}
	return err
}

// Destination returns the directory in which a command saves new credentials.
func (l Login) Destination() (string, error) {
	switch l.Dir {
	case "":
		return auth.DefaultDir()
	case auth.None:
		return "", errors.New("--credentials none: the new credentials need a directory")
	}
	return l.Dir, nil
}

// CredentialsDir returns the credentials directory inside a master's or a local cluster's
// directory.
func CredentialsDir(dir string) string { return filepath.Join(dir, "credentials") }
