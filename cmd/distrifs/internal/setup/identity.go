//go:build linux

package setup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto/pb"
)

// roles are those that a host can have, the most powerful first.
var roles = []auth.Role{auth.RoleAdmin, auth.RoleChunkserver, auth.RoleClient, auth.RoleMaster}

// credentialsDir returns where the program of a role looks for its credentials.
func (p *plan) credentialsDir(role auth.Role) string {
	switch role {
	case auth.RoleMaster:
		return cmp.Or(p.master.get("credentials"), login.CredentialsDir(p.masterDir()))
	case auth.RoleChunkserver:
		return cmp.Or(p.chunkd.get("credentials"), "/var/lib/distrifs/credentials")
	}
	return auth.SystemDir
}

func (p *plan) readCredentials(context.Context) error {
	p.credentials = map[auth.Role]*auth.Credentials{}
	for _, role := range roles {
		dir := p.credentialsDir(role)
		if dir == auth.None {
			return fmt.Errorf("the %s's settings have DISTRIFS_CREDENTIALS=none, but setup is for secure clusters", role)
		}
		if c, err := auth.Load(auth.File(dir, role)); err == nil {
			p.credentials[role] = c
		} else if !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// role returns the role in which this run talks to the cluster.
func (p *plan) role() auth.Role {
	if p.token.Role != "" {
		return p.token.Role
	}
	if i := slices.IndexFunc(roles, p.has); i >= 0 && roles[i] != auth.RoleMaster {
		return roles[i]
	}
	return auth.RoleAdmin // of a cluster that this host creates
}

func (p *plan) has(role auth.Role) bool { return p.credentials[role] != nil }

func (p *plan) loggedIn(ctx context.Context) context.Context {
	return login.With(ctx, p.credentialsDir(p.role()), []auth.Role{p.role()})
}

// addIdentity adds a step that gets the credentials of a role, unless the host has them.
func (p *plan) addIdentity(role auth.Role) error {
	if p.has(role) {
		return nil
	}
	if role != p.token.Role && p.role() != auth.RoleAdmin {
		return fmt.Errorf("this host has no credentials for the role %s; pass --join SERVER", role)
	}
	o := auth.JoinOptions{Token: p.token, Masters: p.masters, Dir: p.credentialsDir(role)}
	p.add("join and save "+auth.File(o.Dir, role), func(ctx context.Context) (err error) {
		if role != o.Token.Role {
			if o.Token, err = p.createToken(ctx, role); err != nil {
				return err
			}
		}
		_, err = auth.Join(ctx, o)
		return err
	})
	return nil
}

func (p *plan) createToken(ctx context.Context, role auth.Role) (token auth.JoinToken, err error) {
	err = control.WithSecurity(p.loggedIn(ctx), strings.Join(p.masters, ","), func(c control.SecurityClient) error {
		token, _, err = control.CreateToken(ctx, c, &pb.CreateTokenRequest{Role: string(role)})
		return err
	})
	return token, err
}

// grants says what a host can do with the token of a role.
var grants = map[auth.Role]string{
	auth.RoleAdmin:       "A server. Its root can administer the cluster, and read and change all files.",
	auth.RoleChunkserver: "A chunkserver. Its root can read and change the data of files.",
	auth.RoleClient:      "A client. Its root can read and change all files. For less, see 'distrifs token create --help'.",
}

// printNextSteps ends a successful run. On a master's host, a run without --join invites others.
func (p *plan) printNextSteps(ctx context.Context) error {
	fmt.Println("This host is ready.")
	if !p.hasMaster && !p.master.running {
		fmt.Println("It runs no master, so pass this to other distrifs commands:", printable.Words("--master", shortList(p.masters...)))
	}
	missing := groupSize - len(p.masters)
	if missing > 0 {
		fmt.Printf("The cluster needs %s to survive the loss of one.\n", output.Counted(uint64(missing), "more server"))
	}
	for _, address := range p.down {
		if len(p.masters) > groupSize {
			fmt.Printf("The master %s is not serving. If its host is lost, run: %s\n", address, retireCommand(address))
		} else {
			fmt.Printf("The master %s is not serving. If its host is lost, set up a new server in its place.\n", address)
		}
	}
	if p.join != "" || !p.hasMaster {
		return nil
	}
	missing += len(p.down)
	servers := []auth.Role{auth.RoleChunkserver} // a host without a master need not be an administrator
	if missing > 0 {
		servers = slices.Repeat([]auth.Role{auth.RoleAdmin}, missing)
	}
	var disks []string
	for _, dir := range p.disks {
		disks = append(disks, "--disk", dir)
	}
	fmt.Println("\nRun each command on one other host, and paste its token when asked. A token works once, within an hour.")
	for _, role := range append(servers, auth.RoleClient) {
		token, err := p.createToken(ctx, role)
		if err != nil {
			return err
		}
		flags := disks
		if role == auth.RoleClient {
			flags = []string{"--mount", cmp.Or(p.mount, "/mnt/distrifs")}
		}
		fmt.Printf("\n%s\n  %s %s\n  token: %s\n", grants[role],
			printable.Words("distrifs", "setup", "--join", shortList(p.master.address)), printable.Words(flags...), token.Text())
	}
	return nil
}
