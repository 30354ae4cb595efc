//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// credentialFiles are the names of credentials and of their temporary files.
var credentialFiles = regexp.MustCompile(`^((admin|master|chunkserver)\.pem|\.new-\d+)$`)

// localCluster is the credentials of a cluster of `distrifs up`. They are the only record that it
// is secure, so `distrifs secure` can convert it while the supervisor owns cluster.json.
type localCluster struct {
	dir  string
	file *clusterFile
}

// findLocalCluster returns the cluster of this user that has a master at the address with that
// directory, or nil. The directory comes from the network, so cluster.json must confirm it.
func findLocalCluster(address, masterDirectory string) localConversion {
	dir := filepath.Dir(masterDirectory)
	info, err := os.Lstat(clusterFilePath(dir))
	if err != nil || !filepath.IsAbs(dir) || !info.Mode().IsRegular() || info.Sys().(*syscall.Stat_t).Uid != uint32(os.Geteuid()) {
		return nil
	}
	file, err := readClusterFile(dir)
	if err != nil {
		return nil
	}
	address = strings.Replace(address, "localhost:", "127.0.0.1:", 1)
	if !slices.ContainsFunc(file.Masters, func(m localMaster) bool { return m.Address == address && masterDir(dir, m.Index) == masterDirectory }) {
		return nil
	}
	return localCluster{dir, file}
}

// identity is the credentials that one process uses.
type identity struct {
	role auth.Role
	name string
	dir  string
}

func (id identity) missing() bool { return !exists(auth.File(id.dir, id.role)) }

// admin serves the user's commands and mounts.
func (l localCluster) admin() identity {
	return identity{auth.RoleAdmin, "admin", credentialsDir(l.dir)}
}

func (l localCluster) adminDir() string { return l.admin().dir }

func (l localCluster) identityOf(role string, index int) identity {
	name := fmt.Sprintf("%s-%d", role, index)
	switch role {
	case roleMaster:
		return identity{auth.RoleMaster, name, credentialsDir(masterDir(l.dir, index))}
	case roleChunkserver: // not in its data directory, which must be empty at first
		return identity{auth.RoleChunkserver, name, filepath.Join(credentialsDir(l.dir), name)}
	}
	return l.admin()
}

func (l localCluster) servers() (servers []identity) {
	for _, m := range l.file.Masters {
		servers = append(servers, l.identityOf(roleMaster, m.Index))
	}
	for n := range min(l.file.Settings.Chunkservers, maxChunkd) {
		servers = append(servers, l.identityOf(roleChunkserver, n))
	}
	return servers
}

// secure reports whether the cluster is secure, or has begun its conversion.
func (l localCluster) secure() bool {
	return slices.ContainsFunc(append(l.servers(), l.admin()), func(id identity) bool { return !id.missing() })
}

// settleSecurity applies --secure. The masters in f are settled.
func (o *upOptions) settleSecurity(f *clusterFile) error {
	l := localCluster{o.dir, f}
	used := slices.ContainsFunc(f.Masters, func(m localMaster) bool { return hasMetadata(masterDir(o.dir, m.Index)) })
	switch secure := l.secure(); {
	case secure && !o.secure && o.flags.Changed("secure"):
		return fmt.Errorf("--secure=false: the existing cluster in %s is secure, which cannot be undone; omit the flag or choose another --dir", o.dir)
	case used && !secure && o.secure:
		return fmt.Errorf("--secure: the existing cluster in %s is open; start it without the flag and run 'distrifs secure', or choose another --dir", o.dir)
	}
	return nil
}

// found gives a secure cluster that has never run its first credentials.
func (l localCluster) found(wanted bool) error {
	if !wanted && !l.secure() || slices.ContainsFunc(l.file.Masters, func(m localMaster) bool { return hasMetadata(masterDir(l.dir, m.Index)) }) {
		return nil
	}
	first := l.identityOf(roleMaster, l.file.Masters[0].Index)
	if err := os.MkdirAll(filepath.Dir(first.dir), 0o755); err != nil {
		return err
	}
	_, err := auth.Found(auth.FoundOptions{MasterDir: first.dir, AdminDir: l.admin().dir, Replace: true})
	return err
}

// lacking returns the identities that a secure cluster must create before the processes can start.
// A master with metadata starts without one, because the conversion may need its vote.
func (l localCluster) lacking(children ...*child) (lacking []identity) {
	for _, c := range children {
		id := l.identityOf(c.Role, c.Index)
		if id.missing() && l.secure() && (c.Role != roleMaster || !hasMetadata(masterDir(l.dir, c.Index))) {
			lacking = append(lacking, id)
		}
	}
	return lacking
}

// enrollAll creates those of the identities that are missing, through the running masters.
func (l localCluster) enrollAll(ctx context.Context, wanted []identity) error {
	if !slices.ContainsFunc(wanted, identity.missing) {
		return nil
	}
	ctx = l.login(ctx)
	return l.explain(withSecurity(ctx, strings.Join(l.file.masterAddresses(), ","), func(c securityClient) error { return l.enroll(ctx, c, wanted) }))
}

// explain marks a fault of the supervisor's credentials as final.
func (l localCluster) explain(err error) error {
	remedy := "delete " + l.adminDir() + " to get new credentials at the next start"
	switch proto.KindOf(err) {
	case proto.Unauthenticated, proto.WrongCluster:
		return fmt.Errorf("%w: %w; %s", errMasterRefuses, err, remedy)
	case proto.Damaged: // the file, which no master has seen
		return fmt.Errorf("%w: %w, or %s", errOwnCredentials, err, remedy)
	}
	return err
}

// enrollWaiting creates the identities that the next step of a conversion needs.
func (l localCluster) enrollWaiting(ctx context.Context, c securityClient, waiting []*pb.UnsecuredPeer) error {
	l.register()
	for _, role := range []auth.Role{auth.RoleMaster, auth.RoleChunkserver} {
		if slices.ContainsFunc(waiting, func(p *pb.UnsecuredPeer) bool { return p.Role == string(role) }) {
			return l.enroll(ctx, c, slices.DeleteFunc(l.servers(), func(id identity) bool { return id.role != role }))
		}
	}
	return l.enroll(ctx, c, []identity{l.admin()})
}

func (l localCluster) enroll(ctx context.Context, c securityClient, wanted []identity) error {
	known, err := call(ctx, c, c.ListIdentities, &pb.ListIdentitiesRequest{})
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
		token, _, err := createToken(ctx, c, &pb.CreateTokenRequest{Role: string(id.role), TtlSeconds: 600, Name: name})
		if err == nil {
			_, err = auth.Join(ctx, auth.JoinOptions{Token: token, Masters: l.file.masterAddresses(), Dir: id.dir})
		}
		if err != nil {
			return fmt.Errorf("create the identity %s: %w", name, err)
		}
	}
	return nil
}

// register makes the user's programs find the cluster's credentials by its addresses. For an open
// cluster it hides the default ones. If it fails, --credentials still works.
func (l localCluster) register() {
	dir := auth.None
	if l.secure() {
		dir = l.adminDir()
	}
	if err := auth.RegisterLocal(l.file.masterAddresses(), dir); err != nil {
		slog.Warn("commands for this cluster need --credentials "+shellWord(dir), "error", err)
	}
}

// unregister is for when the cluster's ports are free again. A stale entry only hides defaults.
func (l localCluster) unregister() {
	_ = auth.UnregisterLocal(l.file.masterAddresses(), l.adminDir())
	_ = auth.UnregisterLocal(l.file.masterAddresses(), auth.None)
}

// login returns a context with the credentials that the supervisor itself uses.
func (l localCluster) login(ctx context.Context) context.Context {
	for _, id := range append([]identity{l.admin()}, l.servers()...) {
		if id.role != auth.RoleChunkserver && !id.missing() {
			return withLogin(ctx, id.dir, adminRoles) // a master's are the way back from a lost admin
		}
	}
	return withLogin(ctx, auth.None, nil)
}

// environment makes a process use its own credentials, also if it gets them later, and no others.
func (l localCluster) environment(role string, index int) []string {
	return []string{"DISTRIFS_CREDENTIALS=", auth.SearchVariable + "=" + l.identityOf(role, index).dir}
}

// accessText is for the summary of `up`.
func (l localCluster) accessText(mode string) string {
	if mode == "secure" {
		return "secure; the administrator's credentials are in " + l.adminDir()
	}
	return "OPEN to every user of this machine; close it with 'distrifs secure'"
}

// removeCredentials is part of a purge. The masters' go with their directories.
func (l localCluster) removeCredentials() (err error) {
	if !isRealDir(l.admin().dir) {
		return nil
	}
	for n := range min(l.file.Settings.Chunkservers, maxChunkd) {
		err = errors.Join(err, removeMatching(l.identityOf(roleChunkserver, n).dir, credentialFiles))
	}
	return errors.Join(err, removeMatching(l.admin().dir, credentialFiles))
}
