package webpage

import (
	"cmp"
	"encoding/json"
	"errors"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

type fakeCluster struct {
	secure   bool
	revoked  uint64
	leader   *pb.MasterStatus
	down     error
	scanTime time.Duration
	scans    int
	listTime time.Duration
	listings atomic.Int32
}

func (c *fakeCluster) Leader() *pb.MasterStatus { return c.leader }
func (c *fakeCluster) IsOpen() bool             { return !c.secure }

func (c *fakeCluster) Status() (*pb.StatusReply, error) {
	c.scans++
	time.Sleep(c.scanTime)
	return &pb.StatusReply{Version: "confidential"}, c.down
}

func (c *fakeCluster) Activity() (Activity, error) {
	return Activity{Latest: &pb.ActivityReply{}, Recent: History{Step: 2 * time.Second, Length: 151}}, c.down
}

func (c *fakeCluster) Inventory() (Inventory, error) { return Inventory{}, c.down }

func (c *fakeCluster) Locks() (*pb.ListLocksReply, error) {
	c.listings.Add(1)
	time.Sleep(c.listTime)
	return &pb.ListLocksReply{Locks: []*pb.ListedLock{{Path: []byte("/secret"), ProcessName: "payroll", Client: "holder", Lock: &pb.Lock{}}}}, nil
}

func (c *fakeCluster) Check(p auth.Peer) error {
	if p.ID == c.revoked {
		return errors.New("revoked")
	}
	return nil
}

// ask sends a request from another machine.
func ask(p *Page, method, url, token, form string) *httptest.ResponseRecorder {
	r, w := httptest.NewRequest(method, url, strings.NewReader(form)), httptest.NewRecorder()
	r.Header.Set("Authorization", "Bearer "+token)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	p.ServeHTTP(w, r)
	return w
}

func logIn(p *Page, code string) (token string) {
	var reply struct{ Token string }
	_ = json.Unmarshal(ask(p, "POST", "https://m/api/login", "", "code="+code).Body.Bytes(), &reply) // a refusal is no JSON
	return reply.Token
}

func sees(p *Page, token string) bool {
	return strings.Contains(ask(p, "GET", "https://m/api/state", token, "").Body.String(), "confidential")
}

func TestLogin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{}
		p := New(c, &Logins{})
		want := func(ok bool, what string) {
			t.Helper()
			if !ok {
				t.Error(what)
			}
		}
		want(sees(p, ""), "an open cluster asks for a login")
		c.secure = true
		code, late, revoked := p.NewCode(auth.Peer{ID: 1}), p.NewCode(auth.Peer{ID: 1}), p.NewCode(auth.Peer{ID: 2})
		want(!sees(p, "") && !sees(p, code), "the state is shown without a token")
		want(logIn(p, "") == "" && logIn(p, "WRONG") == "", "a wrong code logs in")
		token, other := logIn(p, "+"+strings.ToLower(code)), logIn(p, p.NewCode(auth.Peer{ID: 2}))
		want(sees(p, token) && sees(p, other), "a login does not work")
		want(logIn(p, code) == "" && logIn(p, token) == "", "a code works twice, or a token renews itself")

		c.revoked = 2
		want(!sees(p, other) && logIn(p, revoked) == "" && sees(p, token), "revocation does not end exactly that identity's logins")
		time.Sleep(CodeLifetime)
		want(logIn(p, late) == "" && sees(p, token), "a code does not expire, or a token does so early")
		time.Sleep(tokenLifetime - CodeLifetime)
		want(!sees(p, token), "a token does not expire")

		token = logIn(p, p.NewCode(auth.Peer{ID: 1}))
		ask(p, "POST", "https://m/api/logout", token, "")
		want(!sees(p, token), "a token works after logging out")
		for range 2 * maxLogins {
			p.NewCode(auth.Peer{ID: 1})
		}
		want(len(p.codes.list) == maxLogins, "logins are not bounded")
	})
}

func TestLoginNeedsTLSOffLoopback(t *testing.T) {
	p := New(&fakeCluster{secure: true}, &Logins{})
	if w := ask(p, "GET", "http://m:9430/", "", ""); w.Header().Get("Location") != "https://m:9430/" {
		t.Errorf("the page: status %d, headers %v", w.Code, w.Header())
	}
	token := logIn(p, p.NewCode(auth.Peer{ID: 1}))
	for _, request := range []string{"GET /main.js", "GET /index.html", "GET /api/state", "POST /api/login"} {
		method, path, _ := strings.Cut(request, " ")
		if w := ask(p, method, "http://m"+path, token, "code="+p.NewCode(auth.Peer{ID: 1})); w.Code != http.StatusForbidden {
			t.Errorf("%s in plaintext: status %d", request, w.Code)
		}
	}
}

func TestFollowerPointsToTheLeader(t *testing.T) {
	c := &fakeCluster{secure: true}
	p := New(c, &Logins{})
	token := logIn(p, p.NewCode(auth.Peer{ID: 1}))
	sees(p, token) // a cached status must not outlive the leadership
	c.down = errors.New("no quorum")
	for want, leader := range map[string]*pb.MasterStatus{
		"no quorum": nil, "--http": {Address: "b:9420"}, `"http://b:9430/"`: {Address: "b:9420", WebAddress: "[::]:9430"},
	} {
		c.leader = leader
		if body := ask(p, "GET", "https://m/api/state", token, "").Body.String(); !strings.Contains(body, want) || strings.Contains(body, "confidential") {
			t.Errorf("leader %v: %s", leader, body)
		}
	}
}

func TestSlowScansAreShared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{scanTime: 3 * time.Second}
		p := New(c, &Logins{})
		for start := time.Now(); time.Since(start) < time.Minute; time.Sleep(time.Second) {
			p.recentScan(t.Context())
		}
		if c.scans != 2 {
			t.Errorf("%d scans of 3 s in a minute", c.scans)
		}
	})
}

func TestOnlyAdministratorsSeeWhatIsLocked(t *testing.T) {
	for _, role := range []auth.Role{"", auth.RoleViewer, auth.RoleAdmin} { // the first has an open cluster
		synctest.Test(t, func(t *testing.T) {
			p := New(&fakeCluster{secure: role != ""}, &Logins{})
			token := logIn(p, p.NewCode(auth.Peer{ID: 1, Role: cmp.Or(role, auth.RoleAdmin)}))
			sees(p, token)
			synctest.Wait()
			body, want := ask(p, "GET", "https://m/api/state", token, "").Body.String(), role == auth.RoleAdmin
			if !strings.Contains(body, "holder") || strings.Contains(body, "/secret") != want || strings.Contains(body, "payroll") != want {
				t.Errorf("role %q: %s", role, body)
			}
		})
	}
}

func TestPollsDoNotWaitForLocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &fakeCluster{listTime: 3 * time.Second}
		p, start := New(c, &Logins{}), time.Now()
		for range 50 {
			p.locks.get(c.Locks)
			time.Sleep(time.Second)
		}
		if took := time.Since(start); took != 50*time.Second || c.listings.Load() != 2 {
			t.Errorf("%d listings of 3 s in %v", c.listings.Load(), took)
		}
		if time.Sleep(time.Hour); p.locks.get(c.Locks) != nil {
			t.Error("the locks of an hour ago are shown")
		}
		time.Sleep(c.listTime + time.Second)
	})
}

func TestHostsAreOrderedAndFiltered(t *testing.T) {
	var nodes []*pb.NodeStatus
	for i, host := range []string{"10.0.0.10", "10.0.0.1", "10.0.0.9", "n10", "n9", "10.0.0.1"} {
		nodes = append(nodes, &pb.NodeStatus{Node: uint32(i + 41), Address: host + ":7", Host: host, Alive: host != "10.0.0.9"})
	}
	for filter, want := range map[string]string{
		"": "10.0.0.9 n9 n10 10.0.0.1 10.0.0.10", "10.0.0.1": "10.0.0.1", " N1": "n10", "down": "10.0.0.9", "45": "n9", "x": "",
	} {
		var got []string
		for _, h := range storage(nodes, filter).Hosts {
			got = append(got, h.Name)
		}
		if !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("filter %q: hosts %q, want %q", filter, got, want)
		}
	}
}

func TestChartsOfAnyHistory(t *testing.T) {
	for _, length := range []int{0, 1, 31, 32, 151} {
		for _, value := range []float64{0, 1e-6, 1023, 1e22} {
			load := &pb.Load{Operations: value, ReadBytes: value, P99Seconds: value}
			list, err := drawCharts(load, History{slices.Repeat([]*pb.Load{load}, length), 2 * time.Second, 151}, length*1000-1, false)
			if err != nil {
				t.Fatalf("%d samples of %v: %v", length, value, err)
			}
			for _, c := range list {
				if strings.Contains(c.SVG, "NaN") || strings.Contains(c.SVG, "style=") || !strings.Contains(c.SVG, "now") {
					t.Errorf("%d samples of %v: %s", length, value, c.SVG)
				}
			}
		}
	}
}

func TestMastersShareLoginsAndLogouts(t *testing.T) {
	c := &fakeCluster{secure: true}
	one, other := New(c, &Logins{}), New(c, &Logins{})
	code := one.NewCode(auth.Peer{ID: 1})
	token := logIn(one, one.NewCode(auth.Peer{ID: 1}))
	loggedIn, _ := one.tokens.Share()
	if other.tokens.Learn(loggedIn); !sees(other, token) || logIn(other, code) != "" {
		t.Error("a token does not work at another master, or a code does")
	}
	ask(other, "POST", "https://m/api/logout", token, "")
	other.tokens.Learn(loggedIn) // from a master that has not heard of the logout
	loggedOut, _ := other.tokens.Share()
	if one.tokens.Learn(loggedOut); sees(one, token) || sees(other, token) {
		t.Error("a token works after logging out")
	}
}
