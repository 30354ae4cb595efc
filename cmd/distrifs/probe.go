//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto"
)

// The results of a probe that waiting does not change.
var (
	errMasterRefuses  = errors.New("the master refuses to serve")
	errOwnCredentials = errors.New("the administrator's credentials are unusable")
)

func isFinal(err error) bool {
	return errors.Is(err, errMasterRefuses) || errors.Is(err, errOwnCredentials)
}

// probe finds out whether parts of a cluster answer. It is used by one goroutine
// at a time.
type probe struct {
	cluster localCluster
	client  *client.Client // nil until the master answered
	mode    string         // of security, as the master reported it last
	policy  proto.Policy   // the cluster's default, likewise
}

func (p *probe) close() {
	if p.client != nil {
		p.client.Close()
	}
}

// answers is the supervisor's question.
func (p *probe) answers(ctx context.Context, role string, addresses []string) error {
	switch role {
	case roleMaster:
		return p.cluster.explain(p.mastersAnswer(ctx, addresses))
	case roleChunkserver:
		return p.chunkserversAlive(ctx, addresses)
	default:
		for _, mountpoint := range addresses {
			if err := mountAnswers(ctx, mountpoint); err != nil {
				return err
			}
		}
		return nil
	}
}

// mastersAnswer succeeds once there is a leader and all the masters are voters.
func (p *probe) mastersAnswer(ctx context.Context, addresses []string) error {
	// A plain connection tells at once whether somebody listens.
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "tcp", addresses[0])
	if err != nil {
		return err
	}
	conn.Close()
	if p.client == nil {
		options := client.Options{Name: "distrifs up", Credentials: auth.None}
		if p.cluster.secure() {
			options.Credentials = auth.File(p.cluster.adminDir(), auth.RoleAdmin)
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
		return fmt.Errorf("%w: %s", errMasterRefuses, reply.StaleDirectory)
	}
	for _, address := range addresses {
		if m := findMaster(reply.Masters, address); !m.GetReachable() || m.Role == "learner" {
			err = errors.Join(err, fmt.Errorf("the master on %s has not joined the group", address))
		}
	}
	return err
}

func (p *probe) chunkserversAlive(ctx context.Context, addresses []string) error {
	reply, err := p.client.Status(ctx)
	if err != nil {
		return err
	}
	if reply.StaleDirectory != "" {
		return fmt.Errorf("%w: %s", errMasterRefuses, reply.StaleDirectory)
	}
	p.mode, p.policy = reply.Security.GetMode(), proto.PolicyOf(reply.Policies.GetDefaultPolicy())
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
