package dial

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

var errNoHost = errors.New("no such host")

// nameServer gives one answer for all names, after a delay.
type nameServer struct {
	mu      sync.Mutex
	ip      string // empty: no such host
	delay   time.Duration
	queries int
}

func (n *nameServer) set(ip string, delay time.Duration) {
	time.Sleep(2 * lookupLimit)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.ip, n.delay, n.queries = ip, delay, 0
}

func (n *nameServer) lookup(context.Context, string) ([]string, error) {
	n.mu.Lock()
	ip, delay := n.ip, n.delay
	n.queries++
	n.mu.Unlock()
	time.Sleep(delay)
	if ip == "" {
		return nil, errNoHost
	}
	return []string{ip}, nil
}

// withResolver passes a check that resolves "a" under a deadline of 2 s.
func withResolver(t *testing.T, test func(t *testing.T, n *nameServer, r *Resolver, expect func(ip string, took time.Duration))) {
	synctest.Test(t, func(t *testing.T) {
		n := new(nameServer)
		r := newResolver(n.lookup)
		defer time.Sleep(lookupLimit)
		test(t, n, r, func(want string, took time.Duration) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			began := time.Now()
			ips, err := r.resolve(ctx, "a")
			if strings.Join(ips, ",") != want || (err == nil) != (want != "") || time.Since(began) != took {
				t.Errorf("got %v, %v after %v; want %q after %v", ips, err, time.Since(began), want, took)
			}
		})
	})
}

func TestLookupOutlivesItsCaller(t *testing.T) {
	withResolver(t, func(t *testing.T, n *nameServer, _ *Resolver, expect func(string, time.Duration)) {
		n.set("10.0.0.1", 5*time.Second)
		expect("", 2*time.Second)
		expect("", 2*time.Second)
		expect("10.0.0.1", time.Second)
		if n.queries != 1 {
			t.Errorf("%d queries", n.queries)
		}
	})
}

func TestOnlyAGoodAnswerReplacesTheLast(t *testing.T) {
	withResolver(t, func(t *testing.T, n *nameServer, r *Resolver, expect func(string, time.Duration)) {
		r.Inherit(map[string][]string{"a": {"10.0.0.1"}})
		for range 10 {
			expect("10.0.0.1", 0)
		}
		if n.queries != 1 {
			t.Errorf("%d queries for a name that has just failed", n.queries)
		}
		n.set("10.0.0.2", 0)
		expect("10.0.0.2", 0)
		n.set("10.0.0.3", 5*time.Second)
		expect("10.0.0.2", promptly)
		expect("10.0.0.2", 0)
		n.set("", 20*time.Second)
		expect("10.0.0.3", promptly)
		if got := r.Answers([]string{"a:1", "b:1", "10.0.0.9:1"}); len(got) != 1 || got["a"][0] != "10.0.0.3" {
			t.Errorf("the answers are %v", got)
		}
	})
}

func TestFallbackServesOnlyWithoutAnAnswer(t *testing.T) {
	withResolver(t, func(t *testing.T, n *nameServer, r *Resolver, expect func(string, time.Duration)) {
		master := func(context.Context, string) []string { return []string{"10.0.0.9"} }
		remove := r.AddFallback(master)
		n.set("", 20*time.Second)
		expect("10.0.0.9", promptly)
		if got := r.Results(t.Context())["a"]; got != (Result{20 * time.Second, errNoHost}) {
			t.Errorf("the result is %v", got)
		}
		remove()
		expect("", 0)
		r.AddFallback(master)
		n.set("10.0.0.1", 0)
		expect("10.0.0.1", 0)
	})
}

func TestAwaitNeedsOneAddress(t *testing.T) {
	for list, want := range map[string]time.Duration{"a:1 b:1": 5 * time.Second, "a:1 [::1]:1": 0} {
		withResolver(t, func(t *testing.T, n *nameServer, r *Resolver, _ func(string, time.Duration)) {
			n.set("10.0.0.1", 5*time.Second)
			began := time.Now()
			r.Await(t.Context(), strings.Fields(list))
			if time.Since(began) != want {
				t.Errorf("%s took %v", list, time.Since(began))
			}
		})
	}
}

func TestEveryAddressIsTried(t *testing.T) {
	for list, want := range map[string]time.Duration{
		"good silent": 0, "refused good": 0, "silent silent good": 2 * attemptDelay, "refused refused": 0, "silent refused": 2 * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			began, ips := time.Now(), strings.Fields(list)
			conn, err := connectAny(ctx, ips, func(ctx context.Context, ip string) (net.Conn, error) {
				switch ip {
				case "good":
					conn, _ := net.Pipe()
					return conn, nil
				case "silent":
					<-ctx.Done()
				}
				return nil, errors.New(ip)
			})
			if (conn != nil) != slices.Contains(ips, "good") || conn == nil && err.Error() != ips[0] || time.Since(began) != want {
				t.Errorf("%s: %v after %v", list, err, time.Since(began))
			}
		})
	}
}

// peerConn is a connection to a process that closes it after a half-close, unless it is stopped.
type peerConn struct {
	net.Conn
	peer net.Conn
	ip   string
}

func (c peerConn) CloseWrite() error {
	if c.ip == "stopped" {
		return nil
	}
	return c.peer.Close()
}

func TestSilentAddressIsLeft(t *testing.T) {
	for list, want := range map[string]struct {
		ip    string
		took  time.Duration
		dials int32
	}{
		"good":                 {"good", 0, 1},
		"stopped":              {"stopped", 0, 1},
		"good stopped":         {"good", 0, 2},
		"stopped good":         {"good", attemptDelay, 3},
		"stopped stopped good": {"good", 2 * attemptDelay, 4},
		"stopped refused good": {"good", attemptDelay, 4},
		"refused stopped":      {"stopped", 4 * attemptDelay, 3},
	} {
		synctest.Test(t, func(t *testing.T) {
			var dials atomic.Int32
			began := time.Now()
			conn, err := connectLive(t.Context(), strings.Fields(list), func(ctx context.Context, ip string) (net.Conn, error) {
				if ctx.Err() != nil {
					return nil, ctx.Err()
				}
				if dials.Add(1); ip == "refused" {
					return nil, errors.New(ip)
				}
				conn, peer := net.Pipe()
				return peerConn{conn, peer, ip}, nil
			})
			synctest.Wait()
			if got, _ := conn.(peerConn); got.ip != want.ip || time.Since(began) != want.took || dials.Load() != want.dials {
				t.Errorf("%s: %q, %v after %v and %d dials", list, got.ip, err, time.Since(began), dials.Load())
			}
		})
	}
}

func TestLiveAddressComesFirst(t *testing.T) {
	for list, want := range map[string]string{
		"good stopped": "good stopped", "stopped refused good": "good stopped refused", "refused refused": "refused refused",
	} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			got := liveFirst(t.Context(), strings.Fields(list), func(_ context.Context, ip string) (net.Conn, error) {
				if ip == "refused" {
					return nil, errors.New(ip)
				}
				conn, peer := net.Pipe()
				return peerConn{conn, peer, ip}, nil
			})
			if strings.Join(got, " ") != want || time.Since(began) > attemptDelay {
				t.Errorf("%s: %v after %v", list, got, time.Since(began))
			}
		})
	}
}

func TestStreamAddresses(t *testing.T) {
	got := streamAddresses("fe80::1%2 STREAM a.local\nfe80::1%2 DGRAM\n10.0.0.1   STREAM \n10.0.0.1   RAW\n")
	if !slices.Equal(got, []string{"fe80::1%2", "10.0.0.1"}) {
		t.Errorf("got %v", got)
	}
}

func TestHintPrefersAnAnswerToTheOrigin(t *testing.T) {
	withResolver(t, func(t *testing.T, n *nameServer, r *Resolver, _ func(string, time.Duration)) {
		for _, c := range []struct{ answer, want string }{{"", "10.0.0.9"}, {"10.0.0.1", "10.0.0.1"}} {
			n.set(c.answer, 0)
			r.Prefetch("a:1", net.IPv4(10, 0, 0, 9))
			synctest.Wait()
			if got := r.Hint("a"); !slices.Equal(got, []string{c.want}) {
				t.Errorf("got %v, want %s", got, c.want)
			}
		}
	})
}
