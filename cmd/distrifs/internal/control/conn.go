package control

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/login"
	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// ParseMasters splits the value of --master.
func ParseMasters(list string) ([]string, error) {
	addresses, err := leader.ParseAddresses(list)
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return nil, cli.Usagef("invalid master address %q: expected HOST:PORT", address)
		}
	}
	return addresses, err
}

// Conn is a connection to the masters that keeps its certificate current.
type Conn struct {
	*leader.Conn
	addresses []string
	source    *auth.Source
	stop      context.CancelFunc
	renewal   sync.WaitGroup
}

// ErrNotListening is the cause of a failure to connect to any master.
var ErrNotListening = errors.New("no master is listening")

const (
	// startupPatience is how long refused connections are retried, for a master that was just started.
	startupPatience = 500 * time.Millisecond
	// contactLimit is how long silent addresses are waited for before other masters are tried.
	contactLimit = 2 * time.Second
)

// Dial connects without a session, which would need a leader. If nothing answers at the given
// addresses, it tries the other masters that they led to last time, provided that those are still
// of the same cluster. It fails with ErrNotListening if every connection fails.
func Dial(ctx context.Context, list string) (*Conn, error) {
	c, err := DialGiven(ctx, "", list)
	if err != nil {
		return nil, err
	}
	contact := c.Contact(ctx, startupPatience, contactLimit)
	if contact.Group != nil {
		remember(c.addresses, *contact.Group)
	}
	if contact.Answered {
		return c, nil
	}
	if others := dialRemembered(ctx, c.addresses); others != nil {
		return others, c.Close()
	}
	if contact.Down == "" { // silent, but perhaps only slow
		return c, nil
	}
	return nil, errors.Join(notListening{list, contact.Down}, c.Close())
}

// dialRemembered returns nil unless a remembered master answers.
func dialRemembered(ctx context.Context, given []string) *Conn {
	group, ok := recall(given)
	if !ok {
		return nil
	}
	c, err := DialGiven(ctx, group.Cluster, strings.Join(withOthers(given, group.Addresses), ","))
	if err != nil {
		return nil
	}
	contact := c.Contact(ctx, 0, contactLimit)
	if contact.Group == nil {
		c.Close()
		return nil
	}
	remember(given, *contact.Group)
	c.addresses = withOthers(given, contact.Group.Addresses)
	return c
}

// withOthers appends to the given addresses. They stay first, because they select the credentials.
func withOthers(given, others []string) []string {
	all := slices.Clone(given)
	for _, address := range others {
		if !slices.Contains(all, address) {
			all = append(all, address)
		}
	}
	return all[:min(len(all), leader.MaxAddresses)]
}

type notListening struct{ addresses, cause string }

func (e notListening) Error() string {
	return fmt.Sprintf("%v at %s (%s): check the address and that the master is running", ErrNotListening, e.addresses, e.cause)
}

func (notListening) Unwrap() []error { return []error{ErrNotListening, proto.Unavailable} }

// Reach returns the addresses at which to open a session with the cluster of a list of masters.
func Reach(ctx context.Context, list string) (string, error) {
	conn, err := Dial(ctx, list)
	if err != nil {
		return "", err
	}
	defer conn.Close()
	return conn.Addresses(), nil
}

// ClusterAt returns the ID of the cluster at these addresses, or "" if none admits this user.
func ClusterAt(ctx context.Context, list string) string {
	c, err := DialGiven(ctx, "", list)
	if err != nil {
		return ""
	}
	defer c.Close()
	if group := c.Contact(ctx, 0, contactLimit).Group; group != nil {
		return group.Cluster
	}
	return ""
}

// DialGiven connects to just these addresses, and waits only for the resolver. An empty cluster ID
// means any cluster.
func DialGiven(ctx context.Context, cluster, list string) (*Conn, error) {
	addresses, err := ParseMasters(list)
	if err != nil {
		return nil, err
	}
	c := &Conn{addresses: addresses}
	if c.source, err = login.From(ctx).Open(list); err != nil {
		return nil, err
	}
	dial.Names.Await(ctx, addresses)
	if own := c.source.Credentials(); own != nil && own.Peer.Converting {
		addresses = WithOtherMasters(ctx, addresses)
		c.addresses = addresses
	}
	c.source.RenewIfDue(ctx, addresses, nil)
	c.Conn, err = leader.DialAs(&pb.WatchMastersRequest{Cluster: cluster}, strings.Join(addresses, ","), c.source.DialOption(), grpc.WithNoProxy(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Dial, MinConnectTimeout: 3 * time.Second}))
	if err != nil {
		return nil, err
	}
	c.BackResolver()
	ctx, c.stop = context.WithCancel(ctx)
	c.renewal.Go(func() { c.source.Run(ctx, func() []string { return addresses }, nil) })
	return c, nil
}

// WithLeader connects without a session, so that a report neither changes the cluster nor needs it
// to accept changes.
func WithLeader(ctx context.Context, masters string, run func(*leader.Conn) error) error {
	conn, err := Dial(ctx, masters)
	if err != nil {
		return err
	}
	defer conn.Close()
	return run(conn.Conn)
}

// WithOtherMasters adds the members that the given masters name over an open connection. During a
// conversion the given ones may not speak TLS yet. This is only a hint: TLS still checks each.
func WithOtherMasters(ctx context.Context, given []string) []string {
	ctx, cancel := context.WithTimeout(login.With(ctx, auth.None, nil), leader.MaxWait)
	defer cancel()
	conn, err := DialGiven(ctx, "", strings.Join(given, ","))
	if err != nil {
		return given
	}
	defer conn.Close()
	group, _ := conn.List(ctx)
	var others []string
	for _, m := range group.GetMasters() {
		others = append(others, m.Address)
	}
	return withOthers(given, others)
}

// Addresses returns the masters that the connection was made to, separated by commas.
func (c *Conn) Addresses() string { return strings.Join(c.addresses, ",") }

// Identity returns the name of the connection's identity, or "" if it has none.
func (c *Conn) Identity() string {
	if own := c.source.Credentials(); own != nil {
		return own.Peer.Name
	}
	return ""
}

// RenewIfOlder gets a certificate from the leader if the connection's is from a CA older than
// generation. If that fails, the old certificate stays in use.
func (c *Conn) RenewIfOlder(ctx context.Context, generation uint32) {
	if own := c.source.Credentials(); own == nil || own.Peer.CA >= generation {
		return
	}
	if certificate, err := c.source.Renew(ctx, strings.Split(c.Target(), ","), nil); err == nil {
		_ = c.source.Update(certificate)
	}
}

func (c *Conn) Close() error {
	c.stop()
	c.renewal.Wait()
	return c.Conn.Close()
}

// RequireLeader fails with the members' reasons if a group stays without a leader for longer than
// an election takes.
func RequireLeader(ctx context.Context, conn *leader.Conn) error {
	if conn.Await(ctx) == nil {
		return nil
	}
	err := conn.Await(ctx)
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// FindMaster returns the master with that address, or nil.
func FindMaster(masters []*pb.MasterStatus, address string) *pb.MasterStatus {
	if i := slices.IndexFunc(masters, func(m *pb.MasterStatus) bool { return m.Address == address }); i >= 0 {
		return masters[i]
	}
	return nil
}
