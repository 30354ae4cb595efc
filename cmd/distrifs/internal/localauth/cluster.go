//go:build linux

package localauth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Errors that a retry cannot fix.
var (
	ErrMasterRefuses  = errors.New("the master refuses to serve")
	errOwnCredentials = errors.New("the administrator's credentials are unusable")
)

// IsFinal reports whether retrying cannot fix err.
func IsFinal(err error) bool {
	return errors.Is(err, ErrMasterRefuses) || errors.Is(err, errOwnCredentials)
}

// Cluster manages the credentials of a cluster of `distrifs up`. They are the only record that it
// is secure, so `distrifs secure` can convert it while the supervisor owns cluster.json.
type Cluster struct {
	dir  string
	file *clusterdir.File
}

// New returns the credentials of the cluster in dir. It keeps file and only reads it.
func New(dir string, file *clusterdir.File) Cluster { return Cluster{dir, file} }

// Find returns this user's cluster that has a master with the given address and
// directory. The directory comes from the network, so cluster.json must confirm it.
func Find(address, masterDirectory string) (cluster Cluster, ok bool) {
	dir := filepath.Dir(masterDirectory)
	if !filepath.IsAbs(dir) || !clusterdir.IsOwn(dir) {
		return cluster, false
	}
	file, err := clusterdir.Read(dir)
	if err != nil {
		return cluster, false
	}
	address = strings.Replace(address, "localhost:", "127.0.0.1:", 1)
	if !slices.ContainsFunc(file.Masters, func(m clusterdir.Master) bool {
		return m.Address == address && clusterdir.MasterDir(dir, m.Index) == masterDirectory
	}) {
		return cluster, false
	}
	return New(dir, file), true
}

// Identity is the credentials that one process uses.
type Identity struct {
	role auth.Role
	name string
	Dir  string
}

func (id Identity) missing() bool { return !clusterdir.Exists(auth.File(id.Dir, id.role)) }

// Admin returns the identity for the user's commands and mounts.
func (l Cluster) Admin() Identity {
	return Identity{auth.RoleAdmin, "admin", login.CredentialsDir(l.dir)}
}

// AdminDir returns the directory of the administrator's credentials.
func (l Cluster) AdminDir() string { return l.Admin().Dir }

// IdentityOf returns the identity of a process. A mount uses the administrator's.
func (l Cluster) IdentityOf(role string, index int) Identity {
	name := fmt.Sprintf("%s-%d", role, index)
	switch role {
	case proc.RoleMaster:
		return Identity{auth.RoleMaster, name, login.CredentialsDir(clusterdir.MasterDir(l.dir, index))}
	case proc.RoleChunkserver:
		return Identity{auth.RoleChunkserver, name, clusterdir.ChunkserverCredentials(l.dir, index)}
	}
	return l.Admin()
}

func (l Cluster) servers() (servers []Identity) {
	for _, m := range l.file.Masters {
		servers = append(servers, l.IdentityOf(proc.RoleMaster, m.Index))
	}
	for n := range min(l.file.Settings.Chunkservers, clusterdir.MaxChunkservers) {
		servers = append(servers, l.IdentityOf(proc.RoleChunkserver, n))
	}
	return servers
}

// Secure reports whether the cluster is secure, or has begun its conversion.
func (l Cluster) Secure() bool {
	return slices.ContainsFunc(append(l.servers(), l.Admin()), func(id Identity) bool { return !id.missing() })
}

// Bootstrap creates the first credentials of a secure cluster that has never run.
func (l Cluster) Bootstrap(wanted bool) error {
	if !wanted && !l.Secure() || l.file.HasRun(l.dir) {
		return nil
	}
	first := l.IdentityOf(proc.RoleMaster, l.file.Masters[0].Index)
	if err := os.MkdirAll(filepath.Dir(first.Dir), 0o755); err != nil {
		return err
	}
	_, err := auth.Found(auth.FoundOptions{MasterDir: first.Dir, AdminDir: l.Admin().Dir, Replace: true})
	return err
}

// Lacking returns the identity, if any, that a secure cluster must create before a process can
// start. A master with metadata starts without one, because the conversion may need its vote.
func (l Cluster) Lacking(role string, index int) []Identity {
	id := l.IdentityOf(role, index)
	if id.missing() && l.Secure() && (role != proc.RoleMaster || !clusterdir.HasMetadata(clusterdir.MasterDir(l.dir, index))) {
		return []Identity{id}
	}
	return nil
}

// EnrollAll creates those of the identities that are missing, through the running masters.
func (l Cluster) EnrollAll(ctx context.Context, wanted []Identity) error {
	if !slices.ContainsFunc(wanted, Identity.missing) {
		return nil
	}
	ctx = l.Login(ctx)
	return l.Explain(control.WithSecurity(ctx, strings.Join(l.file.MasterAddresses(), ","), func(c control.SecurityClient) error { return l.enroll(ctx, c, wanted) }))
}

// Explain makes an error about the supervisor's credentials final, and adds the remedy.
func (l Cluster) Explain(err error) error {
	remedy := "delete " + l.AdminDir() + " to get new credentials at the next start"
	switch proto.KindOf(err) {
	case proto.Unauthenticated, proto.WrongCluster:
		return fmt.Errorf("%w: %w; %s", ErrMasterRefuses, err, remedy)
	case proto.Damaged: // the file, which no master has seen
		return fmt.Errorf("%w: %w, or %s", errOwnCredentials, err, remedy)
	}
	return err
}

// EnrollWaiting creates the identities that the next step of a conversion needs.
func (l Cluster) EnrollWaiting(ctx context.Context, c control.SecurityClient, waiting []*pb.UnsecuredPeer) error {
	l.Register()
	for _, role := range []auth.Role{auth.RoleMaster, auth.RoleChunkserver} {
		if slices.ContainsFunc(waiting, func(p *pb.UnsecuredPeer) bool { return p.Role == string(role) }) {
			return l.enroll(ctx, c, slices.DeleteFunc(l.servers(), func(id Identity) bool { return id.role != role }))
		}
	}
	return l.enroll(ctx, c, []Identity{l.Admin()})
}

func (l Cluster) enroll(ctx context.Context, c control.SecurityClient, wanted []Identity) error {
	known, err := control.Call(ctx, c, c.ListIdentities, &pb.ListIdentitiesRequest{})
	if err != nil {
		return err
	}
	for _, id := range wanted {
		if !id.missing() {
			continue
		}
		name := id.name // a process that lost its credentials cannot have their name again
		for n := 2; slices.ContainsFunc(known.Identities, func(i *pb.IdentityInfo) bool { return i.Name == name }); n++ {
			name = fmt.Sprintf("%s.%d", id.name, n)
		}
		token, _, err := control.CreateToken(ctx, c, &pb.CreateTokenRequest{Role: string(id.role), TtlSeconds: 600, Name: name})
		if err == nil {
			_, err = auth.Join(ctx, auth.JoinOptions{Token: token, Masters: l.file.MasterAddresses(), Dir: id.Dir})
		}
		if err != nil {
			return fmt.Errorf("create the identity %s: %w", name, err)
		}
	}
	return nil
}

// Register makes the user's programs find the cluster's credentials by its addresses. For an open
// cluster it hides the default ones. If it fails, --credentials still works.
func (l Cluster) Register() {
	dir := auth.None
	if l.Secure() {
		dir = l.AdminDir()
	}
	if err := auth.RegisterLocal(l.file.MasterAddresses(), dir); err != nil {
		slog.Warn("commands for this cluster need --credentials "+printable.Word(dir), "error", err)
	}
}

// Unregister undoes Register once the cluster has stopped. A stale entry only hides the default
// credentials, so errors are ignored.
func (l Cluster) Unregister() {
	_ = auth.UnregisterLocal(l.file.MasterAddresses(), l.AdminDir())
	_ = auth.UnregisterLocal(l.file.MasterAddresses(), auth.None)
}

// Login returns a context with the credentials that the supervisor itself uses.
func (l Cluster) Login(ctx context.Context) context.Context {
	for _, id := range append([]Identity{l.Admin()}, l.servers()...) {
		if id.role != auth.RoleChunkserver && !id.missing() {
			return login.With(ctx, id.Dir, login.AdminRoles) // a master's can replace a lost admin's
		}
	}
	return login.With(ctx, auth.None, nil)
}

// Environment makes a process use its own credentials, also if it gets them later, and no others.
// A master may start without any, because Lacking decides that, and must not create its own.
func (l Cluster) Environment(role string, index int) []string {
	return []string{"DISTRIFS_SECURE=false", "DISTRIFS_CREDENTIALS=", auth.SearchVariable + "=" + l.IdentityOf(role, index).Dir}
}

// AccessText describes the security mode for the summary of `up`.
func (l Cluster) AccessText(mode string) string {
	if mode == "secure" {
		return "secure; the administrator's credentials are in " + printable.Name(l.AdminDir())
	}
	return "OPEN to every user of this machine; close it with 'distrifs secure'"
}
