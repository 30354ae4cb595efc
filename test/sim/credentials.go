package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// security is the part of a shape that concerns credentials. The zero value is an open cluster.
type security struct {
	// credentials is a real directory with one subdirectory per machine. They survive power losses
	// and wiped disks, like a directory in /etc.
	credentials string
	startsOpen  bool          // it is converted in the first round
	lifetime    time.Duration // of certificates
	pause       time.Duration // replaces the workload's
}

// Credentials directories that belong to no single machine.
const (
	adminDir   = "admin"
	visitorDir = "visitors"
	// adoptedDir is the search path of all clients and tools of a cluster that starts open. Clients
	// take theirs from the environment, so they share one administrator's identity.
	adoptedDir = "adopted"
)

// randomSecurity has a random source of its own, so that it changes nothing for open seeds. It also
// reports whether the seed is one of the quarter that is secure by default.
func randomSecurity(seed uint64, dir string, faults []fault) (s security, chosen bool) {
	random := rand.New(rand.NewPCG(seed, 4))
	chosen = random.IntN(4) == 0
	onlyConversion := !slices.ContainsFunc(faults, func(f fault) bool { return slices.Contains(securityFaults, f) })
	return security{
		credentials: dir,
		startsOpen:  (random.IntN(3) == 0 || onlyConversion) && slices.Contains(faults, conversions),
		lifetime:    oneOf(random, 2*leaseTime, 4*leaseTime, 6*leaseTime),
		pause:       oneOf(random, 50*time.Millisecond, 300*time.Millisecond, time.Second),
	}, chosen
}

func (s security) dirOf(name string) string { return filepath.Join(s.credentials, name) }

// searchPath is that of a server.
func (s security) searchPath(name string) []string {
	if s.credentials == "" {
		return nil
	}
	return []string{s.dirOf(name)}
}

// clientCredentials returns client.Options.Credentials for a host.
func (s security) clientCredentials(host string) string {
	if s.credentials == "" {
		return auth.None
	}
	switch _, err := os.Stat(s.dirOf(host)); {
	case err == nil:
		return s.dirOf(host)
	case s.startsOpen:
		return ""
	case strings.HasPrefix(host, "client"): // the operator's
		return s.dirOf(adminDir)
	}
	return s.dirOf(visitorDir)
}

// keyring is the operator's view of a cluster's security.
type keyring struct {
	tools      *auth.Source // nil: the cluster stays open
	secured    atomic.Bool  // peers without credentials are refused
	generation atomic.Uint32

	renewers sync.WaitGroup
	stopped  chan struct{}
}

// prepareCredentials comes before the first master starts.
func (c *cluster) prepareCredentials() (err error) {
	options := auth.Options{Search: c.searchPath(adoptedDir), Roles: []auth.Role{auth.RoleAdmin}}
	if !c.startsOpen {
		options.Dir = c.dirOf(adminDir)
		if _, err := auth.Found(auth.FoundOptions{MasterDir: c.dirOf(c.master.name), AdminDir: options.Dir}); err != nil {
			return err
		}
		c.keys.secured.Store(true)
	}
	c.keys.tools, err = c.keepRenewed(options)
	return err
}

// keepRenewed opens credentials for the operator's commands, and renews them until the cluster stops.
func (c *cluster) keepRenewed(options auth.Options) (*auth.Source, error) {
	source, err := auth.Open(options)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &process{host: "admin", network: c.network}
	c.keys.renewers.Go(func() { <-c.keys.stopped; cancel() })
	c.keys.renewers.Go(func() { source.Run(ctx, c.masterList, p.dial) })
	return source, nil
}

func (c *cluster) masterList() []string { return strings.Split(c.group.addresses(nil), ",") }

// joinMachines gives every machine of a new secure cluster its identity.
func (c *cluster) joinMachines() error {
	clients := []string{visitorDir}
	for i := range mountCount {
		clients = append(clients, fmt.Sprint("client", i+2)) // the first is the operator
	}
	for i, names := range [][]string{namesOf(c.group.all[1:]), c.chunkservers[:], clients} {
		for _, name := range names {
			if _, err := c.enroll(c.keys.tools, name, auth.Roles[i], nil); err != nil {
				return err
			}
		}
	}
	return nil
}

// enroll repeats tryEnroll until it succeeds.
func (c *cluster) enroll(as *auth.Source, name string, role auth.Role, export *pb.Export) (joined *auth.Credentials, err error) {
	err = c.administerAs(as, healTime, func(ctx context.Context, conn *leader.Conn) (err error) {
		joined, err = c.tryEnroll(ctx, conn, name, role, export)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("join %s: %w", name, err)
	}
	return joined, nil
}

// tryEnroll is 'distrifs token create' and 'distrifs join --force'.
func (c *cluster) tryEnroll(ctx context.Context, conn *leader.Conn, name string, role auth.Role, export *pb.Export) (*auth.Credentials, error) {
	token, err := createToken(ctx, conn, role, export)
	if err != nil {
		return nil, err
	}
	p := &process{host: "admin", network: c.network}
	joined, err := auth.Join(ctx, auth.JoinOptions{Token: token, Masters: c.masterList(), Dir: c.dirOf(name), Replace: true, Dial: p.dial})
	if err == nil {
		c.history.note("%s has credentials", name)
	}
	return joined, err
}

func createToken(ctx context.Context, conn *leader.Conn, role auth.Role, export *pb.Export) (auth.JoinToken, error) {
	token := auth.NewJoinToken(role)
	info, err := pb.NewSecurityClient(conn).CreateToken(ctx, &pb.CreateTokenRequest{Role: string(role), Secret: token.Secret[:], Export: export})
	copy(token.Fingerprint[:], info.GetCaFingerprint())
	return token, proto.FromStatus(err)
}

// guest is a visitor with an identity of its own.
func (c *cluster) guest(role string, export *pb.Export) (m *mount, identity string, err error) {
	host := c.uniqueName(role)
	joined, err := c.enroll(c.keys.tools, host, auth.RoleClient, export)
	if err != nil {
		return nil, "", err
	}
	m, err = c.dial(context.Background(), host, healTime)
	return m, joined.Peer.Name, err
}
