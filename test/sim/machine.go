package sim

import (
	"fmt"
	"math/rand/v2"
	"net"
	"path"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

// server is what runs on a machine: a master or a chunkserver.
type server interface {
	Serve(net.Listener) error
	Close() error
}

// machine is a host with a disk, and a process that is started again when it ends, as
// supervisors do.
type machine struct {
	name    string
	search  []string // for credentials
	network *network
	open    func(m *machine, p *process) (server, error)
	note    func(format string, args ...any)
	ghosts  sync.WaitGroup // what of killed processes has not ended
	limits  limits

	mu      sync.Mutex // protects below
	disk    *disk.Mem
	boot    int
	process *process // nil: none runs
	server  server   // nil: it could not open yet
	downs   int      // reasons not to run
	refused []*conn  // of the last process, to be told of when there is power again
}

const restartAfter = time.Second

// start runs a process, again and again until stop, kill or lose; after these, when it
// has been called for each.
func (m *machine) start() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.downs--
	m.startLocked()
}

// startLocked needs mu.

func (m *machine) startLocked() {
	if m.downs > 0 || m.process != nil {
		return
	}
	p := &process{host: m.name, network: m.network, limits: &m.limits, killed: make(chan struct{})}
	m.process = p
	m.ghosts.Go(func() { m.run(p) })
}

// run is the life of one process.
func (m *machine) run(p *process) {
	s, err := m.open(m, p)
	if err == nil {
		m.mu.Lock()
		current := m.process == p
		if current {
			m.server = s
		}
		m.mu.Unlock()
		if !current {
			s.Close()
			return
		}
		err = s.Serve(m.network.listen(p))
	}
	if p.dead.Load() || err == nil {
		return
	}
	m.note("%s ends: %v", m.name, err)
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.process != p {
		return
	}
	m.end()
	m.mu.Unlock()
	time.Sleep(restartAfter)
	m.mu.Lock()
	m.startLocked()
}

// end kills the process, of which the kernel tells its peers. What could not be written to the
// disk is forgotten by the time of the next. It needs mu.
func (m *machine) end() {
	conns := m.endProcess()
	m.disk.Evict()
	for _, c := range conns {
		c.refuse()
	}
}

// endProcess needs mu.
func (m *machine) endProcess() (conns []*conn) {
	if m.process != nil {
		conns = m.process.kill()
	}
	if s := m.server; s != nil {
		m.ghosts.Go(func() { s.Close() })
	}
	m.process, m.server = nil, nil
	return conns
}

// kill is kill -9: what was written is in the kernel's page cache.
func (m *machine) kill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.downs++
	m.end()
}

// lose is a power loss: silence, and of the disk is left what was synced and a part
// of the rest that seed decides.
func (m *machine) lose(seed uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.downs++
	m.refused = append(m.refused, m.endProcess()...)
	m.disk = m.disk.CrashClone(seed)
	m.boot++
	m.network.change(func() { m.network.dark[m.name]++ })
}

// power ends a power loss: peers learn that the machine does not know them, one after the
// other, as they send something.
func (m *machine) power(random *rand.Rand) {
	m.network.change(func() { m.network.dark[m.name]-- })
	m.mu.Lock()
	refused := m.refused
	m.refused = nil
	m.mu.Unlock()
	for _, c := range refused {
		time.AfterFunc(time.Duration(random.Int64N(int64(2*time.Second))), c.refuse)
	}
	m.start()
}

// shutDown ends the process in order. Other faults can still hit it meanwhile.
func (m *machine) shutDown() (err error) {
	m.mu.Lock()
	m.downs++
	s := m.server
	m.server = nil
	m.mu.Unlock()
	if s != nil {
		err = s.Close()
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.end()
	return err
}

// stop is shutDown, and waits for what is left of earlier processes.
func (m *machine) stop() error {
	defer m.ghosts.Wait()
	return m.shutDown()
}

// loseAt is lose in the middle of work: just before the given number of changes to the disk,
// counted from the first to a file whose name has the prefix. If that takes longer than limit, the
// power fails anyway and the result is false.
func (m *machine) loseAt(prefix string, changes int32, limit time.Duration, seed uint64) (hit bool) {
	var counting atomic.Bool
	var left atomic.Int32
	left.Store(changes)
	lost := make(chan struct{})
	defer m.limits.beforeChanges(func(_ *process, name string) {
		if strings.HasPrefix(path.Base(name), prefix) {
			counting.Store(true)
		}
		if counting.Load() && left.Add(-1) == 0 {
			m.lose(seed)
			close(lost)
		}
	})()
	select {
	case <-lost:
	case <-time.After(limit):
	}
	if left.Swap(0) > 0 {
		m.lose(seed)
		return false
	}
	<-lost
	return true
}

// copyDisk takes a snapshot of the disk while the machine runs.
func (m *machine) copyDisk(seed uint64) *disk.Mem {
	m.mu.Lock()
	defer m.mu.Unlock()
	snapshot := m.disk.CrashClone(seed)
	snapshot.SetCapacity(0)
	return snapshot
}

// restoreDisk reboots the machine from a snapshot.
func (m *machine) restoreDisk(snapshot *disk.Mem) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.end()
	m.disk = snapshot
	m.boot++
	m.startLocked()
}

// bootName names the boot of the machine.
func (m *machine) bootName() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return fmt.Sprintf("%s boot %d", m.name, m.boot)
}

// view is the disk for a process.
func (m *machine) view(p *process) *processFS {
	m.mu.Lock()
	defer m.mu.Unlock()
	return &processFS{p, m.disk}
}
