package cluster

import (
	"fmt"
	"maps"
	"net"
	"os"
	"sync"
	"testing"
	"time"
)

// Limits that only a fault reaches, generous for slow machines and race builds.
const (
	StartLimit = 2 * time.Minute
	StopLimit  = 1 * time.Minute
	JobLimit   = 6 * time.Minute
)

// Until repeats the probe until it returns nil. It fails the test, with the
// probe's last error, when that has not happened within the limit.
func Until(t testing.TB, limit time.Duration, what string, probe func() error) {
	t.Helper()
	if err := poll(limit, probe); err != nil {
		t.Fatalf("waited %v until %s: %v", limit, what, err)
	}
}

func poll(limit time.Duration, probe func() error) error {
	deadline := time.Now().Add(limit)
	for {
		began := time.Now()
		err := probe()
		if err == nil || time.Now().After(deadline) {
			return err
		}
		Pace(began)
	}
}

// Pace waits before a probe is repeated. A costly one, such as a TLS handshake with every master,
// must leave the processors to what it waits for.
func Pace(probeBegan time.Time) {
	time.Sleep(min(max(4*time.Since(probeBegan), 10*time.Millisecond), 500*time.Millisecond))
}

// ports records the ports that this process has been given.
var ports = struct {
	sync.Mutex
	claim   net.Listener // keeps other processes off the range
	first   int
	given   int
	holders map[int]testing.TB // until the test ends
}{holders: map[int]testing.TB{}}

// FreePort finds a port on loopback that nobody has.
func FreePort(t testing.TB) int {
	t.Helper()
	return FreePorts(t, 1)
}

// FreePorts finds n ports in a row on loopback that nobody has, and gives the first. They lie below
// the range that the kernel takes ports for outgoing connections from, so that they stay free
// while their servers are down. Each of the processes that run tests side by side has a hundred
// of its own, and is given none twice until it has had all: else two could find the same one
// before its server is up. A test is never given a port of another that still runs, whose server
// may only be down for a while.
func FreePorts(t testing.TB, n int) (first int) {
	t.Helper()
	const lowest, processes, each = 10000, 200, 100
	ports.Lock()
	defer ports.Unlock()
	for i := 0; ports.claim == nil; i++ {
		if i == processes {
			t.Fatalf("other test processes have all %d ranges of ports", processes)
		}
		ports.first = lowest + (os.Getpid()+i)%processes*each
		ports.claim, _ = net.Listen("unix", fmt.Sprint("@distrifs-test-ports-", ports.first)) // fails if it is taken
	}
	own := ports.first
	for range each {
		ports.given += n
		first = own + ports.given%each - n + 1
		if first >= own && allFree(t, first, n) {
			hold(t, first, n)
			return first
		}
	}
	t.Fatalf("no %d free ports in a row on loopback from %d to %d", n, own, own+each-1)
	return 0
}

func hold(t testing.TB, first, n int) {
	for port := first; port < first+n; port++ {
		ports.holders[port] = t
	}
	t.Cleanup(func() {
		ports.Lock()
		defer ports.Unlock()
		maps.DeleteFunc(ports.holders, func(_ int, holder testing.TB) bool { return holder == t })
	})
}

func allFree(t testing.TB, first, n int) bool {
	for port := first; port < first+n; port++ {
		if holder := ports.holders[port]; holder != nil && holder != t {
			return false
		}
		l, err := net.Listen("tcp", fmt.Sprintf("127.0.0.1:%d", port))
		if err != nil {
			return false
		}
		l.Close()
	}
	return true
}
