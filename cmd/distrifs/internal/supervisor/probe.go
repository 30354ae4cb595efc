//go:build linux

package supervisor

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/localauth"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/proto"
)

// Probe checks whether the processes of a cluster serve. It is not safe for concurrent use.
type Probe struct {
	Cluster localauth.Cluster
	client  *client.Client // nil until the master answered
	Mode    string         // the security mode in the last status
	Policy  proto.Policy   // the default policy in the last status
}

// Close ends the probe's session.
func (p *Probe) Close() {
	if p.client != nil {
		p.client.Close()
	}
}

// Ready implements Readiness.
func (p *Probe) Ready(ctx context.Context, role string, addresses []string) error {
	switch role {
	case proc.RoleMaster:
		return p.Cluster.Explain(p.mastersReady(ctx, addresses))
	case proc.RoleChunkserver:
		return p.chunkserversReady(ctx, addresses)
	default:
		for _, path := range addresses {
			if err := mountpoint.Probe(ctx, path); err != nil {
				return err
			}
		}
		return nil
	}
}

// mastersReady succeeds once there is a leader and all the masters are voters.
func (p *Probe) mastersReady(ctx context.Context, addresses []string) error {
	// A TCP connection fails at once if the master does not listen yet.
	conn, err := dial.TCP(ctx, addresses[0])
	if err != nil {
		return err
	}
	conn.Close()
	if p.client == nil {
		options := client.Options{Name: "distrifs up", Credentials: auth.None}
		if p.Cluster.Secure() {
			options.Credentials = auth.File(p.Cluster.AdminDir(), auth.RoleAdmin)
		}
		if p.client, err = client.Dial(ctx, strings.Join(addresses, ","), options); err != nil {
			p.client = nil
			return err
		}
	}
	reply, err := p.client.Status(ctx)
	if err != nil || len(addresses) == 1 {
		return err
	}
	if reply.StaleDirectory != "" {
		return fmt.Errorf("%w: %s", localauth.ErrMasterRefuses, reply.StaleDirectory)
	}
	for _, address := range addresses {
		if m := control.FindMaster(reply.Masters, address); !m.GetReachable() || m.Role == "learner" {
			err = errors.Join(err, fmt.Errorf("the master on %s has not joined the group", address))
		}
	}
	return err
}

func (p *Probe) chunkserversReady(ctx context.Context, addresses []string) error {
	reply, err := p.client.Status(ctx)
	if err != nil {
		return err
	}
	if reply.StaleDirectory != "" {
		return fmt.Errorf("%w: %s", localauth.ErrMasterRefuses, reply.StaleDirectory)
	}
	p.Mode, p.Policy = reply.Security.GetMode(), proto.PolicyOf(reply.Policies.GetDefaultPolicy())
	alive := map[string]bool{}
	for _, node := range reply.Nodes {
		alive[node.Address] = node.Alive
	}
	for _, address := range addresses {
		if !alive[address] {
			err = errors.Join(err, fmt.Errorf("the chunkserver on %s has not registered with the master", address))
		}
	}
	return err
}

// isRemoved reports whether the other masters have a leader and do not count address as a member.
// It tries until one of the two is known or ctx ends.
func isRemoved(ctx context.Context, others, address string) (removed bool) {
	conn, err := control.DialGiven(ctx, "", others)
	if err != nil {
		return false
	}
	defer conn.Close()
	_ = poll(ctx, func(ctx context.Context) error { // in doubt it is a member
		group, err := conn.List(ctx)
		if err == nil && group.NoLeader != "" {
			err = errors.New(group.NoLeader)
		}
		removed = err == nil && control.FindMaster(group.Masters, address) == nil
		return err
	})
	return removed
}
