package webpage

import (
	"cmp"
	"compress/gzip"
	"context"
	"embed"
	"io/fs"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/diagnosis"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/rawjson"
	"github.com/distrifs/distrifs/proto/pb"
)

//go:embed static
var static embed.FS

const policy = "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'"

// Cluster is the master behind a page.
type Cluster interface {
	// These four fail unless this master leads. Locks may take long.
	Status() (*pb.StatusReply, error)
	Inventory() (Inventory, error)
	Activity() (Activity, error)
	Locks() (*pb.ListLocksReply, error)
	// Leader describes another master that leads, or returns nil.
	Leader() *pb.MasterStatus
	// IsOpen reports whether anybody may see the status.
	IsOpen() bool
	// Check fails if an identity is no longer valid.
	Check(auth.Peer) error
}

// Activity is the recent past of a cluster.
type Activity struct {
	Latest      *pb.ActivityReply
	Recent, Day History
}

// History is the load at regular times.
type History struct {
	Loads  []*pb.Load // the oldest first; nil: not known
	Step   time.Duration
	Length int // of a complete history
}

// Page is the http.Handler.
type Page struct {
	cluster Cluster
	mux     *http.ServeMux
	codes   Logins
	tokens  *Logins
	locks   recentLocks

	scanning chan struct{} // full while held; protects the fields below
	last     scan
	reuseFor time.Duration
}

// scan is what takes the master long to find out.
type scan struct {
	status    *pb.StatusReply
	inventory Inventory
	began     time.Time
}

// New returns the page of a cluster. The masters share the tokens of its logins.
func New(cluster Cluster, tokens *Logins) *Page {
	p := &Page{cluster: cluster, tokens: tokens, mux: http.NewServeMux(), scanning: make(chan struct{}, 1)}
	files, _ := fs.Sub(static, "static") // the name is valid
	p.mux.Handle("GET /", http.FileServerFS(files))
	p.mux.HandleFunc("GET /api/state", p.serveState)
	p.mux.HandleFunc("POST /api/login", p.serveLogin)
	p.mux.HandleFunc("POST /api/logout", func(w http.ResponseWriter, r *http.Request) {
		p.tokens.find(bearer(r), true)
		w.WriteHeader(http.StatusNoContent)
	})
	return p
}

func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Content-Security-Policy", policy)
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Referrer-Policy", "no-referrer")
	h.Set("Cache-Control", "no-store")
	switch {
	case p.cluster.IsOpen() || isPrivate(r):
		p.mux.ServeHTTP(w, r)
	case r.URL.Path == "/": // the script that would send a login is never loaded in plaintext
		http.Redirect(w, r, "https://"+r.Host+"/", http.StatusTemporaryRedirect)
	default:
		http.Error(w, "this cluster is secure: use https on this port", http.StatusForbidden)
	}
}

// isPrivate reports whether a request cannot have been read on the network.
func isPrivate(r *http.Request) bool {
	from, err := netip.ParseAddrPort(r.RemoteAddr)
	return r.TLS != nil || err == nil && from.Addr().IsLoopback()
}

func bearer(r *http.Request) string {
	return strings.TrimPrefix(r.Header.Get("Authorization"), "Bearer ")
}

// state is the reply of api/state. See the typedefs in static/types.js.
type state struct {
	Verdict   *diagnosis.Verdict `json:"verdict,omitempty"`
	LeaderURL string             `json:"leader_url,omitempty"`
	Cluster   *clusterView       `json:"cluster,omitempty"` // only from the leader
}

func (p *Page) serveState(w http.ResponseWriter, r *http.Request) {
	activity, err := p.cluster.Activity()
	open, administrator := p.cluster.IsOpen(), false
	if err == nil && !open {
		holder, ok := p.tokens.find(bearer(r), false)
		if !ok || p.cluster.Check(holder) != nil {
			unauthorized(w, "log in with 'distrifs web login'")
			return
		}
		administrator = holder.Role == auth.RoleAdmin
	}
	var found scan
	if err == nil {
		found, err = p.recentScan(r.Context())
	}
	if err != nil {
		writeJSON(w, r, p.notLeading(err))
		return
	}
	query := r.URL.Query()
	width, _ := strconv.Atoi(query.Get("width")) // 0 if invalid
	held := p.locks.get(p.cluster.Locks)
	if open {
		found, activity.Latest, held = found.withoutNames(), activityWithoutNames(activity.Latest), locksWithoutNames(held)
	}
	view := newClusterView(found, activity.Latest, query.Get("filter"))
	view.Locks = locks(held, administrator)
	history := activity.Recent
	if query.Has("day") {
		history = activity.Day
	}
	if view.Charts, err = drawCharts(activity.Latest.GetLoad(), history, width, query.Has("dark")); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	writeJSON(w, r, state{Verdict: new(diagnosis.Of(found.status, time.Now())), Cluster: view})
}

// notLeading needs no login. It tells no more than /readyz and the leader's address.
func (p *Page) notLeading(why error) state {
	leader := p.cluster.Leader()
	if leader == nil {
		return state{Verdict: new(diagnosis.NoLeader(why.Error()))}
	}
	pointer := diagnosis.Problem{Code: "follower", Summary: "The leader is " + leader.Address + ".", Remedy: "Its page shows the cluster."}
	link := linkTo(leader)
	if link == "" {
		pointer.Remedy = "It serves no page to other hosts: start it with --http, or run 'distrifs health'."
	}
	return state{Verdict: &diagnosis.Verdict{Headline: "This master is a follower.", Problems: []diagnosis.Problem{pointer}}, LeaderURL: link}
}

// linkTo returns the link to another master's page, or "" if a browser may be unable to reach it.
func linkTo(m *pb.MasterStatus) string {
	if dial.IsLoopback(m.WebAddress) && !dial.IsLoopback(m.Address) {
		return ""
	}
	return URL("http", m.WebAddress, m.Address)
}

// URL returns the link to a page that listens on address, or "" if there is none. If that stands
// for all of a machine's addresses, the link has the host of reachedAt.
func URL(scheme, address, reachedAt string) string {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return ""
	}
	if ip, err := netip.ParseAddr(host); host == "" || err == nil && ip.IsUnspecified() {
		host, _, _ = net.SplitHostPort(reachedAt)
	}
	return scheme + "://" + net.JoinHostPort(cmp.Or(host, "127.0.0.1"), port) + "/"
}

// reuseAfter returns for how long a result stands whose search has just ended.
func reuseAfter(began time.Time) time.Duration { return max(time.Second, 10*time.Since(began)) }

// recentScan reuses the last scan for a while, because it visits every chunk and volume.
func (p *Page) recentScan(ctx context.Context) (s scan, err error) {
	select {
	case p.scanning <- struct{}{}:
		defer func() { <-p.scanning }()
	case <-ctx.Done():
		return s, ctx.Err()
	}
	if s.began = time.Now(); p.last.status != nil && s.began.Sub(p.last.began) < p.reuseFor {
		return p.last, nil
	}
	if s.status, err = p.cluster.Status(); err != nil {
		return s, err
	}
	if s.inventory, err = p.cluster.Inventory(); err != nil {
		return s, err
	}
	p.last, p.reuseFor = s, reuseAfter(s.began)
	return s, nil
}

func unauthorized(w http.ResponseWriter, why string) {
	w.Header().Set("WWW-Authenticate", "Bearer")
	http.Error(w, why, http.StatusUnauthorized)
}

// writeJSON ignores errors, which mean that the browser has gone.
func writeJSON(w http.ResponseWriter, r *http.Request, value any) {
	w.Header().Set("Content-Type", "application/json")
	if !strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
		_ = rawjson.Write(w, value)
		return
	}
	w.Header().Set("Content-Encoding", "gzip")
	compressed, _ := gzip.NewWriterLevel(w, gzip.BestSpeed)
	_ = rawjson.Write(compressed, value)
	_ = compressed.Close()
}
