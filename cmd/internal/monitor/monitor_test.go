package monitor

import (
	"errors"
	"io"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/spf13/pflag"
)

var discard = slog.New(slog.DiscardHandler)

func parse(t *testing.T, args ...string) *Flags {
	t.Helper()
	set := pflag.NewFlagSet("test", pflag.ContinueOnError)
	f := NewFlags(set, "master", 9430)
	if err := set.Parse(args); err != nil {
		t.Fatal(err)
	}
	return f
}

// start returns a server, its address, and a function that checks the reply for a path.
func start(t *testing.T, args ...string) (*Server, string, func(path string, status int, text string)) {
	t.Helper()
	f := parse(t, append(args, "--http=127.0.0.1:0")...)
	listener, err := f.Listen()
	if err != nil {
		t.Fatal(err)
	}
	s, address := f.Serve(listener, discard), listener.Addr().String()
	t.Cleanup(s.Close)
	return s, address, func(path string, status int, text string) {
		t.Helper()
		reply, err := http.Get("http://" + address + path)
		if err != nil {
			t.Fatal(err)
		}
		defer reply.Body.Close()
		if body, err := io.ReadAll(reply.Body); err != nil || reply.StatusCode != status || !strings.Contains(string(body), text) {
			t.Errorf("%s: %d %q, %v; want %d with %q", path, reply.StatusCode, body, err, status, text)
		}
	}
}

func TestReadinessFollowsTheService(t *testing.T) {
	s, _, expect := start(t)
	expect("/healthz", 200, "ok")
	expect("/readyz", 503, "starting")
	expect("/", 503, "starting")
	expect("/metrics", 200, `distrifs_ready{role="master"} 0`)

	var broken atomic.Bool
	s.Started(Service{Ready: func() error {
		if broken.Load() {
			return errors.New("no leader")
		}
		return nil
	}})
	expect("/readyz", 200, "ok")
	expect("/metrics", 200, `distrifs_ready{role="master"} 1`)
	expect("/", 200, "/metrics")
	expect("/other", 404, "")
	broken.Store(true)
	expect("/readyz", 503, "no leader")
	expect("/healthz", 200, "ok")
}

func TestPageDoesNotGuardTheEndpoints(t *testing.T) {
	s, _, expect := start(t)
	s.Started(Service{
		Ready: func() error { return nil },
		Page:  http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, "log in", http.StatusUnauthorized) }),
	})
	expect("/", 401, "log in")
	expect("/other", 401, "log in")
	for _, path := range []string{"/metrics", "/healthz", "/readyz"} {
		expect(path, 200, "")
	}
}

func TestProfilesOnlyOnRequest(t *testing.T) {
	_, _, expect := start(t)
	for _, profile := range []string{"", "heap", "goroutine", "profile", "trace", "symbol", "cmdline"} {
		expect("/debug/pprof/"+profile, 404, "--pprof")
	}
	_, _, expect = start(t, "--pprof")
	expect("/debug/pprof/goroutine?debug=1", 200, "goroutine profile")
	expect("/debug/pprof/cmdline", 404, "")
}

func TestOffByDefault(t *testing.T) {
	for _, args := range [][]string{nil, {"--http=none"}} {
		s, err := parse(t, args...).Start(discard)
		if s != nil || err != nil || s.Registry() != nil {
			t.Errorf("%v: %v, %v", args, s, err)
		}
		s.Started(Service{})
		s.Close()
	}
}

func TestBadFlagsAreRefused(t *testing.T) {
	_, taken, _ := start(t)
	for arg, want := range map[string]string{
		"--pprof": "--pprof needs --http", "--http=127.0.0.1:99999": "--http: invalid address", "--http=" + taken: "change --http",
	} {
		if s, err := parse(t, arg).Start(discard); err == nil || !strings.Contains(err.Error(), want) {
			s.Close()
			t.Errorf("%s: %v, want %q", arg, err, want)
		}
	}
}
