package hosts

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	pollEvery = 500 * time.Millisecond
	// operateLimit allows for the leader's scan of all chunks.
	operateLimit = 10 * time.Minute
)

// A task is one run of a command.
type task struct {
	conn       *control.Conn
	name       string // of the host; empty: this one
	dryRun     bool
	identities bool // views are to have them
	answered   bool // a leader has, so that a silence is worth waiting out
	resolved   map[string][]string
}

// step announces a change and makes it, unless this is a dry run.
func (t *task) step(text string, take func() error) error {
	if t.dryRun {
		fmt.Println("would", text)
		return nil
	}
	fmt.Println("==>", text)
	return take()
}

func (t *task) observe(ctx context.Context) (*view, error) {
	asked := time.Now()
	status, err := control.Status(ctx, t.conn.Conn)
	if err != nil {
		return nil, err
	}
	var addresses []string
	for _, m := range status.Masters {
		addresses = append(addresses, m.Address)
	}
	for _, n := range status.Nodes {
		addresses = append(addresses, n.Address)
	}
	if t.resolved == nil {
		t.resolved = map[string][]string{}
		dial.Names.Await(ctx, addresses) // all at once, in case the name server is slow
	}
	v := newView(status, func(name string) []string {
		if _, known := t.resolved[name]; !known {
			t.resolved[name] = resolve(ctx, name)
		}
		return t.resolved[name]
	})
	if v.asked, v.self = asked, t.conn.Identity(); t.identities && v.self != "" {
		reply, err := control.Query(ctx, t.conn.Conn, control.QueryLimit, func(ctx context.Context) (*pb.ListIdentitiesReply, error) {
			return pb.NewSecurityClient(t.conn).ListIdentities(ctx, &pb.ListIdentitiesRequest{})
		})
		if err != nil {
			return nil, err
		}
		v.identities = reply.Identities
	}
	return v, nil
}

// resolve returns the IP addresses of a name, with thisMachine if it is this host.
func resolve(ctx context.Context, name string) []string {
	ips := slices.Clone(dial.Names.Resolve(ctx, name))
	hostname, _ := os.Hostname()
	own, _ := net.InterfaceAddrs() // the name may do without them
	isOwn := func(address net.Addr) bool {
		ip, _, _ := strings.Cut(address.String(), "/")
		return slices.Contains(ips, ip)
	}
	// Debian gives a host's own name, also with its domain, the address 127.0.1.1.
	if strings.EqualFold(name, hostname) || slices.ContainsFunc(own, isOwn) || name != "127.0.1.1" && slices.Contains(ips, "127.0.1.1") {
		return append(ips, thisMachine)
	}
	return ips
}

// await repeats a check of the task's host while it is pending, and returns what it last saw.
func (t *task) await(ctx context.Context, check func(*view, *host) error) (*view, *host, error) {
	progress := output.NewProgress(false)
	defer progress.End()
	for {
		var h *host
		v, err := t.observe(ctx)
		if kind := proto.KindOf(err); t.answered && (kind == proto.Unavailable || kind == proto.Timeout) {
			err = pending("no master answers")
		} else if err == nil {
			if h, err = v.find(t.name); err == nil {
				t.answered, err = true, check(v, h)
			}
		}
		if _, waits := errors.AsType[pending](err); !waits {
			return v, h, err
		}
		progress.Show("waiting: " + err.Error())
		if syncx.Sleep(ctx, pollEvery) != nil {
			return nil, nil, context.Cause(ctx)
		}
	}
}

// admit is await for the checks that come before the first change. A dry run waits only for a new
// leader to learn the state.
func (t *task) admit(ctx context.Context, check func(*view, *host) error) (*view, *host, error) {
	return t.await(ctx, func(v *view, h *host) error {
		err := check(v, h)
		if _, waits := errors.AsType[pending](err); waits && t.dryRun && v.checkSettled() == nil {
			fmt.Println("would wait:", err)
			return nil
		} else if err != nil && !waits {
			return fmt.Errorf("refused for %s: %w", output.Printable(h.name), err)
		}
		return err
	})
}

func (t *task) operate(ctx context.Context, request *pb.OperateRequest) (*pb.OperateReply, error) {
	return control.Query(ctx, t.conn.Conn, operateLimit, func(ctx context.Context) (*pb.OperateReply, error) {
		return pb.NewMasterClient(t.conn).Operate(ctx, request)
	})
}
