package power

import (
	"bytes"
	"io"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

// A trigger begins a cut in the nth flush of some disks that comes while an operation is under way.
// No cut is made at a write, because the next flush can leave the disk in all the same states.
type trigger struct {
	supply   *supply
	disks    []*disk
	underWay func() bool

	mu       sync.Mutex
	at, seen int // flushes
	least    int // blocks in a flush that counts
	armed    bool
	fired    bool
	progress chan struct{} // signals a change of seen
}

// beforeFlush leaves the supply's flushes held if it fires.
func (t *trigger) beforeFlush(mountPoint string, blocks int) {
	if !slices.ContainsFunc(t.disks, func(d *disk) bool { return d.path == mountPoint }) {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.armed || t.fired || blocks < t.least || !t.underWay() {
		return
	}
	if t.seen++; t.seen >= t.at {
		// The operation is seen both before and after the instant of the cut.
		t.supply.hold()
		if t.fired = t.underWay(); !t.fired {
			t.supply.release()
		}
	}
	select {
	case t.progress <- struct{}{}:
	default:
	}
}

// await arms the trigger, and reports whether it has fired before the provoked operation has ceased.
func (t *trigger) await(provoke func()) bool {
	const toBegin, toGoOn = 20 * time.Second, 3 * time.Second
	t.mu.Lock()
	t.armed, t.progress = true, make(chan struct{}, 1)
	t.mu.Unlock()
	t.supply.trigger.Store(t)
	defer t.supply.trigger.Store(nil)
	provoke()
	for limit := toBegin; ; limit = toGoOn {
		ceased := false
		select {
		case <-t.progress:
		case <-time.After(limit):
			ceased = true
		}
		t.mu.Lock()
		t.armed = !ceased && !t.fired
		armed, fired := t.armed, t.fired
		t.mu.Unlock()
		if !armed {
			return fired
		}
	}
}

// profileAddress has the server's own port, because a process has too few for two each.
func profileAddress(p *cluster.Process) string {
	return strings.Replace(p.Address, "127.0.0.1:", "127.0.0.2:", 1)
}

// profiles gives up on a server that cannot answer while its flush is held.
var profiles = http.Client{Timeout: time.Second, Transport: &http.Transport{}}

// runs reports whether a function is seen on the stack of any of a server's goroutines.
func runs(p *cluster.Process, function string) bool {
	reply, err := profiles.Get("http://" + profileAddress(p) + "/debug/pprof/goroutine?debug=1")
	if err != nil {
		return false
	}
	defer reply.Body.Close()
	stacks, _ := io.ReadAll(reply.Body) // a part is evidence too
	return bytes.Contains(stacks, []byte("/"+function+"+"))
}
