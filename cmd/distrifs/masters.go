package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"strings"
	"sync"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// changeLimit bounds the repetitions of a change to the group. It spans several elections.
const changeLimit = 15 * time.Second

func mastersCommand(master *string) *cobra.Command {
	c := &cobra.Command{
		Use:   "masters list | remove ADDR | transfer ADDR",
		Short: "List the masters, remove one, or move the leadership",
		Args:  cli.Args(1, 2),
		Long: `Show or change the group of masters. ADDR is an address as 'list' prints it.

  list      show each master's role and how many log records it lacks; without a leader,
            show what a member knows and why there is none
  remove    take a master out of the group for good; its process then exits
  transfer  make a master the leader

To add a master, start 'distrifs-master --join'.`,
		Example: `distrifs masters list
distrifs masters transfer 10.0.0.2:9420
distrifs masters remove 10.0.0.1:9420`,
	}
	asJSON := c.Flags().Bool("json", false, "print the list as JSON")
	c.RunE = cli.Run(func(ctx context.Context, args []string) error {
		verb := args[0]
		switch {
		case verb != "list" && verb != "remove" && verb != "transfer":
			return cli.Usagef("unknown action %q: expected list, remove or transfer", verb)
		case verb == "list" && len(args) > 1:
			return cli.Usagef("unexpected argument %q", args[1])
		case verb != "list" && len(args) == 1:
			return cli.Usagef("missing argument after %q: expected ADDR", verb)
		case verb != "list":
			var err error
			if args[1], err = cli.ParseAddress(args[1], cli.MasterPort); err != nil {
				return cli.Usagef("%v", err)
			}
		}
		conn, err := dialMasters(ctx, *master)
		if err != nil {
			return err
		}
		defer conn.Close()
		switch verb {
		case "list":
			err = listMasters(ctx, os.Stdout, conn.Conn, *asJSON)
		case "remove":
			err = removeMaster(ctx, os.Stdout, conn.Conn, args[1])
		default:
			err = transferLeadership(ctx, os.Stdout, conn.Conn, args[1])
		}
		switch {
		case err == nil:
			return nil
		case ctx.Err() != nil:
			return context.Cause(ctx)
		case predates(err):
			return fmt.Errorf("the master at %s predates groups of masters; upgrade it first", printable(conn.Target()))
		case proto.ToFailure(err).Op != "":
			return err
		}
		return fmt.Errorf("masters %s: %w", verb, err)
	})
	return c
}

// parseMasters splits the value of --master.
func parseMasters(list string) ([]string, error) {
	addresses, err := leader.ParseAddresses(list)
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return nil, cli.Usagef("invalid master address %q: expected HOST:PORT", address)
		}
	}
	return addresses, err
}

// masterConn is a connection to the masters that keeps its certificate current.
type masterConn struct {
	*leader.Conn
	addresses []string
	source    *auth.Source
	stop      context.CancelFunc
	renewal   sync.WaitGroup
}

// dialMasters connects without a session, which would need a leader.
func dialMasters(ctx context.Context, list string) (*masterConn, error) {
	addresses, err := parseMasters(list)
	if err != nil {
		return nil, err
	}
	c := &masterConn{addresses: addresses}
	if c.source, err = loginOf(ctx).open(list); err != nil {
		return nil, err
	}
	if own := c.source.Credentials(); own != nil && own.Peer.Converting {
		addresses = withOtherMasters(ctx, addresses)
		c.addresses = addresses
	}
	c.source.RenewIfDue(ctx, addresses, nil)
	c.Conn, err = leader.Dial(strings.Join(addresses, ","), c.source.DialOption(), grpc.WithNoProxy(),
		grpc.WithConnectParams(grpc.ConnectParams{Backoff: backoff.Dial, MinConnectTimeout: 3 * time.Second}))
	if err != nil {
		return nil, err
	}
	ctx, c.stop = context.WithCancel(ctx)
	c.renewal.Go(func() { c.source.Run(ctx, func() []string { return addresses }, nil) })
	return c, nil
}

// withOtherMasters adds the members that the given masters name over an open connection. During a
// conversion the given ones may not speak TLS yet. This is only a hint: TLS still checks each.
func withOtherMasters(ctx context.Context, given []string) []string {
	ctx, cancel := context.WithTimeout(withLogin(ctx, auth.None, nil), leader.MaxWait)
	defer cancel()
	conn, err := dialMasters(ctx, strings.Join(given, ","))
	if err != nil {
		return given
	}
	defer conn.Close()
	group, _ := conn.List(ctx)
	all := slices.Clone(given)
	for _, m := range group.GetMasters() {
		if !slices.Contains(all, m.Address) {
			all = append(all, m.Address)
		}
	}
	return all[:min(len(all), leader.MaxAddresses)]
}

// renew gets a certificate from the leader now. If that fails, the old one stays in use.
func (c *masterConn) renew(ctx context.Context) {
	if certificate, err := c.source.Renew(ctx, strings.Split(c.Target(), ","), nil); err == nil {
		_ = c.source.Update(certificate)
	}
}

func (c *masterConn) Close() error {
	c.stop()
	c.renewal.Wait()
	return c.Conn.Close()
}

// requireLeader fails with the members' reasons if a group stays without a leader for longer than
// an election takes. Other faults are left to client.Dial.
func requireLeader(ctx context.Context, list string) error {
	conn, err := dialMasters(ctx, list)
	if err != nil {
		return nil
	}
	defer conn.Close()
	if conn.Await(ctx) == nil {
		return nil
	}
	if err = conn.Await(ctx); ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

func listMasters(ctx context.Context, w io.Writer, conn *leader.Conn, asJSON bool) error {
	reply, err := conn.List(ctx)
	if err != nil {
		return err
	}
	if asJSON {
		encoder := json.NewEncoder(w)
		encoder.SetIndent("", "  ")
		return encoder.Encode(plain(reply.ProtoReflect()))
	}
	if err := printMasters(w, reply.Masters); err != nil || reply.NoLeader == "" {
		return err
	}
	_, err = fmt.Fprintf(w, "NO LEADER: %s\n", printable(reply.NoLeader))
	return err
}

func removeMaster(ctx context.Context, w io.Writer, conn *leader.Conn, address string) error {
	wasMember, sent := false, false
	err := repeatChange(ctx, conn, func(ctx context.Context) error {
		if !sent {
			// Tells a mistyped address from a member that an unanswered attempt has removed.
			group, err := pb.NewMastersClient(conn).List(ctx, &pb.ListMastersRequest{})
			if err != nil {
				return err
			}
			wasMember = findMaster(group.Masters, address) != nil
		}
		_, err := pb.NewMastersClient(conn).Remove(ctx, &pb.RemoveMasterRequest{Address: address})
		if sent && wasMember && proto.KindOf(proto.FromStatus(err)) == proto.NotFound {
			return nil
		}
		sent = true
		return err
	})
	if err == nil {
		_, err = fmt.Fprintf(w, "master %s is removed; its directory cannot be used again\n", printable(address))
	}
	return err
}

func transferLeadership(ctx context.Context, w io.Writer, conn *leader.Conn, address string) error {
	err := repeatChange(ctx, conn, func(ctx context.Context) error {
		_, err := pb.NewMastersClient(conn).Transfer(ctx, &pb.TransferLeaderRequest{Address: address})
		return err
	})
	if err == nil {
		_, err = fmt.Fprintf(w, "master %s is the leader\n", printable(address))
	}
	return err
}

// repeatChange repeats attempt while it fails with Unavailable, for at most changeLimit.
func repeatChange(ctx context.Context, conn *leader.Conn, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, changeLimit)
	defer cancel()
	var last error
	for delays := backoff.Reconnect.Start(); ; {
		err := conn.Await(ctx)
		rerouted := conn.Changed()
		if err == nil {
			err = proto.FromStatus(attempt(ctx))
		}
		switch kind := proto.KindOf(err); {
		case errors.Is(err, proto.ErrNotMaster):
			return notMaster(conn)
		case kind == proto.Unavailable || kind == proto.Timeout && last == nil:
			last = err
		case kind != proto.Timeout:
			return err
		}
		if delays.WaitUnless(ctx, rerouted) != nil {
			return fmt.Errorf("not confirmed within %v: %w%s", changeLimit, last, dialHint(last))
		}
	}
}

func notMaster(conn *leader.Conn) error {
	return &proto.Error{Kind: proto.Unavailable, Op: "connect to master", Subject: printable(conn.Target()), Err: proto.ErrNotMaster}
}

// dialHint is the advice that follows err if no connection could be made.
func dialHint(err error) string {
	if e, ok := errors.AsType[*proto.Error](err); ok && strings.HasPrefix(e.Detail, "dial ") {
		return "; check the address and that the master is running"
	}
	return ""
}

func findMaster(masters []*pb.MasterStatus, address string) *pb.MasterStatus {
	if i := slices.IndexFunc(masters, func(m *pb.MasterStatus) bool { return m.Address == address }); i >= 0 {
		return masters[i]
	}
	return nil
}

func printMasters(w io.Writer, masters []*pb.MasterStatus) error {
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprint(table, "master\trole\tstate\tlast seen\tlag\tversion\n")
	for _, m := range masters {
		state := "alive"
		if !m.Reachable {
			state = "UNREACHABLE"
		} else if m.Fault != "" {
			state = "FAULTY"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%s\t%s\n",
			printable(m.Address), printable(m.Role), state, ago(m.LastHeardMs), count(m.Lag), printable(m.Version))
	}
	if err := table.Flush(); err != nil {
		return err
	}
	for _, m := range masters {
		if m.Fault != "" {
			fmt.Fprintf(w, "master %s: %s\n", printable(m.Address), printable(m.Fault))
		}
		if m.Role == "learner" && !m.Reachable {
			fmt.Fprintf(w, "master %s: it cannot catch up; check that it runs and that the others reach this address (--listen, --advertise)\n",
				printable(m.Address))
		}
	}
	return nil
}

// mastersText sums up a group for the head of the status report.
func mastersText(masters []*pb.MasterStatus) string {
	unreachable, faulty := 0, 0
	for _, m := range masters {
		if !m.Reachable {
			unreachable++
		} else if m.Fault != "" {
			faulty++
		}
	}
	text := fmt.Sprintf("%d, %s", len(masters), flag(unreachable, "unreachable"))
	if faulty > 0 {
		text += ", " + flag(faulty, "faulty")
	}
	return text
}
