package leader

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/proto/pb"
)

// resolveWait leaves a dial the time to ask a second member.
const resolveWait = 500 * time.Millisecond

// BackResolver lets this process ask the members for names that it cannot resolve, until Close. It is
// not for simulated networks.
func (c *Conn) BackResolver() { context.AfterFunc(c.ctx, dial.Names.AddFallback(c.resolve)) }

// resolve asks the members for the IP addresses of a server's host name.
func (c *Conn) resolve(ctx context.Context, name string) (ips []string) {
	c.mu.Lock()
	live := slices.DeleteFunc(slices.Clone(c.members), func(m *member) bool { return !c.trusts(m) })
	c.mu.Unlock()
	for _, m := range live {
		limited, cancel := context.WithTimeout(ctx, resolveWait)
		reply, _ := pb.NewMastersClient(m.conn).List(limited, &pb.ListMastersRequest{Resolve: name})
		cancel()
		if len(reply.GetResolved()) == 0 {
			continue
		}
		ips = reply.Resolved
		if !net.ParseIP(ips[0]).IsLoopback() { // many hosts map their own name to loopback
			break
		}
	}
	return ips
}
