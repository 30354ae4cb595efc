package meta

import (
	"context"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"google.golang.org/grpc/peer"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/webpage"
	"github.com/distrifs/distrifs/meta/internal/activity"
	"github.com/distrifs/distrifs/meta/internal/membership"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// servedPage is the web page and how browsers reach it.
type servedPage struct {
	*webpage.Page
	address, fingerprint string
}

// WebPage returns the master's read-only web page. The caller serves it at address (host:port), both
// in plaintext and over TLS; fingerprint is that of the certificate, if it is self-signed.
func (m *Master) WebPage(address, fingerprint string) http.Handler {
	page := &servedPage{webpage.New(pageSource{m}, &m.logins), address, fingerprint}
	m.page.Store(page)
	m.node.SetWebAddress(address)
	return page
}

// WebLogin returns the page's link and, unless the cluster is open, a code for the caller.
func (s monitorServer) WebLogin(ctx context.Context, _ *pb.WebLoginRequest) (*pb.WebLoginReply, error) {
	m, reply := s.master, &pb.WebLoginReply{}
	return reply, inTerm(m, func(*term) error {
		page := m.page.Load()
		if page == nil {
			return proto.E(proto.NotSupported, "log in to the web page", "", "the leader serves none; start it with --http")
		}
		if wire.RouteOf(ctx) != "" && dial.IsLoopback(page.address) {
			return proto.E(proto.NotSupported, "log in to the web page", "", "the leader serves it only to its own host; run this there, or change its --http")
		}
		reachedAt := ""
		if p, ok := peer.FromContext(ctx); ok {
			if local, ok := p.LocalAddr.(*net.TCPAddr); ok {
				reachedAt = local.String()
			}
		}
		// An administrator on the leader's host usually has the browser on another.
		if own := m.ownAddress(); (reachedAt == "" || dial.IsLoopback(reachedAt)) && own != "" && !wire.IsUnspecified(own) {
			reachedAt = own
		}
		reply.Url = webpage.URL("http", page.address, reachedAt)
		if m.security.IsOpen() {
			return nil
		}
		holder := entryOf(ctx).Peer
		if holder == nil { // the cluster became secure during the call
			return auth.ErrNoCredentials
		}
		if !isLoopbackURL(reply.Url) {
			reply.Url, reply.Fingerprint = webpage.URL("https", page.address, reachedAt), page.fingerprint
		}
		reply.Code, reply.ValidSeconds = page.NewCode(*holder), uint32(webpage.CodeLifetime.Seconds())
		return nil
	})
}

func isLoopbackURL(link string) bool {
	u, err := url.Parse(link)
	if err != nil {
		return false
	}
	ip, err := netip.ParseAddr(u.Hostname())
	return err == nil && ip.IsLoopback()
}

// pageSource implements webpage.Cluster.
type pageSource struct{ master *Master }

func (s pageSource) IsOpen() bool                 { return s.master.security.IsOpen() }
func (s pageSource) Check(holder auth.Peer) error { return s.master.security.Check(holder) }

func (s pageSource) Status() (*pb.StatusReply, error) {
	status, err := s.master.Status(context.Background(), &pb.StatusRequest{})
	if err == nil && status.Space == nil {
		err = inTerm(s.master, func(t *term) error { status.Space = t.space.Status(); return nil })
	}
	return status, err
}

func (s pageSource) Activity() (a webpage.Activity, err error) {
	a.Recent = webpage.History{Step: activity.Interval, Length: activity.HistoryLength}
	a.Day = webpage.History{Loads: s.master.day.Loads(time.Now()), Step: activity.DayStep, Length: activity.DayLength}
	if a.Latest, err = (monitorServer{master: s.master}).activityFor(context.Background(), nil, &pb.ActivityRequest{}); err != nil {
		return a, err
	}
	err = inTerm(s.master, func(t *term) error { a.Recent.Loads = t.meter.History(); return nil })
	return a, err
}

func (s pageSource) Leader() *pb.MasterStatus {
	view := s.master.node.View()
	for _, m := range membership.Status(view, s.master.ownAddress()) {
		if m.Role == "leader" && m.Reachable && view.Leader != view.Self {
			return m
		}
	}
	return nil
}
