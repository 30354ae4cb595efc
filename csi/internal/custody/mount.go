package custody

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/keeper"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

const (
	// stopAfter is how long an unmounted filesystem may take to end by itself. A copy of the mount in
	// another namespace would keep it for ever.
	stopAfter = 2 * time.Second
	// saveWait is how long an outage may hold up the end of a pod. The worker goes on saving afterwards.
	saveWait = 30 * time.Second
	keepLoss = time.Hour
)

// spec is what a peer needs, besides the descriptors, to start a worker.
type spec struct {
	ID     string   `json:"id"`
	Path   string   `json:"path"`
	Device string   `json:"device"`
	Args   []string `json:"args"`
	Env    []string `json:"env"`
}

const (
	optionFlag = "--options="
	memoryFlag = "--memory-limit=" // a mount option of that name overrides it
	claimEntry = succession.ClaimVariable + "="
)

// withMemory replaces the limit, which in 0.3.0 was only a target for the heap.
func (s spec) withMemory(mib uint) spec {
	if mib == 0 {
		return s
	}
	without := func(list []string, prefix string) []string {
		return slices.DeleteFunc(slices.Clone(list), func(word string) bool { return strings.HasPrefix(word, prefix) })
	}
	s.Args = slices.Insert(without(s.Args, memoryFlag), 0, fmt.Sprint(memoryFlag, mib, "MiB"))
	s.Env = without(s.Env, "GOMEMLIMIT=")
	return s
}

type mount struct {
	spec
	kept    *keeper.Mount
	ended   chan struct{} // closed after the mount has left the table
	retryAt time.Time     // of a takeover; under Peer.settling
	starved atomic.Bool   // no worker could start for a minute

	closing sync.RWMutex
	closed  bool
}

var errEnded = errors.New("the mount has ended")

// use keeps the descriptors open while fn runs.
func (m *mount) use(fn func() error) error {
	m.closing.RLock()
	defer m.closing.RUnlock()
	if m.closed {
		return errEnded
	}
	return fn()
}

func (m *mount) worker() (pid int, serving bool) {
	_ = m.use(func() error { pid, serving = m.kept.Worker(); return nil })
	if serving {
		m.starved.Store(false)
	}
	return pid, serving
}

func isChild(pid int) bool {
	process, err := procfs.NewProc(pid)
	if err != nil {
		return false
	}
	stat, err := process.Stat()
	return err == nil && stat.PPID == os.Getpid()
}

func (p *Peer) command(s spec) keeper.Command {
	return keeper.Command{Program: p.cfg.Program, Args: s.Args, Env: s.Env, Stderr: os.Stderr, Log: p.cfg.Log.With("path", s.Path)}
}

func (p *Peer) list() []*mount {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Collect(maps.Values(p.mounts))
}

// Mount mounts source at path, with the given mount options. Unless claim is empty, the mount claims
// its directory for the node with that name.
func (p *Peer) Mount(ctx context.Context, source, path string, options []string, claim string) error {
	s := spec{ID: rand.Text(), Path: path}.withMemory(p.cfg.MemoryMiB)
	if claim != "" {
		s.Env = []string{claimEntry + claim}
	}
	for _, option := range options {
		s.Args = append(s.Args, optionFlag+option)
	}
	s.Args = append(s.Args, source, path)
	kept, err := keeper.Start(ctx, p.command(s))
	if err != nil {
		return err
	}
	found, ok, err := mounts.At(path)
	s.Device = found.Device
	p.hold(s, kept)
	if !ok {
		return errors.Join(fmt.Errorf("the new mount at %q is gone", path), err)
	}
	others := p.others()
	if len(others) == 0 {
		p.cfg.Log.Warn("no keeper is running, so the mount would not survive a crash of this pod", "path", path)
	}
	p.exchangeAll(others) // settle repeats what fails
	return nil
}

// adopt takes the files.
func (p *Peer) adopt(s spec, files []*os.File) error {
	p.mu.Lock()
	known := p.mounts[s.ID] != nil
	p.mu.Unlock()
	if known {
		closeAll(files)
		return nil
	}
	kept, err := keeper.Adopt(files)
	if err != nil {
		closeAll(files)
		return err
	}
	p.hold(s.withMemory(p.cfg.MemoryMiB), kept)
	return nil
}

func (p *Peer) hold(s spec, kept *keeper.Mount) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.mounts[s.ID] != nil { // two peers have sent it
		go kept.Close()
		return
	}
	m := &mount{spec: s, kept: kept, ended: make(chan struct{})}
	p.mounts[s.ID] = m
	go p.supervise(m)
}

func (p *Peer) supervise(m *mount) {
	err := m.kept.Supervise(context.Background(), p.command(m.spec))
	for errors.Is(err, keeper.ErrNoWorker) { // the applications wait, and the cluster may come back
		p.cfg.Log.Error("no worker serves a mount; still trying", "path", m.Path, "error", err)
		m.starved.Store(true)
		err = m.kept.Supervise(context.Background(), p.command(m.spec))
	}
	p.mu.Lock()
	delete(p.mounts, m.ID)
	if err != nil {
		p.cfg.Log.Error("a mount has ended badly", "path", m.Path, "error", err)
		p.losses[m.Path] = err
		time.AfterFunc(keepLoss, func() { p.takeLoss(m.Path) })
	}
	p.mu.Unlock()
	close(m.ended)

	m.closing.Lock()
	defer m.closing.Unlock()
	m.closed = true
	m.kept.Close()
}

func (p *Peer) takeLoss(path string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer delete(p.losses, path)
	return p.losses[path]
}

func (p *Peer) find(device string) *mount {
	for _, m := range p.list() {
		if m.Device == device {
			return m
		}
	}
	return nil
}

// Serves reports whether the mount with this device number is connected.
func (p *Peer) Serves(device string) bool { return p.find(device) != nil }

// Starved reports whether a connected mount has long been without a worker.
func (p *Peer) Starved(device string) bool {
	m := p.find(device)
	if m == nil {
		return false
	}
	_, serving := m.worker()
	return !serving && m.starved.Load()
}

// Settings returns the last two arguments of the Mount that made a connected mount, in any peer.
func (p *Peer) Settings(device string) (options []string, claim string) {
	m := p.find(device)
	if m == nil {
		return nil, ""
	}
	for _, word := range slices.Concat(m.Args, m.Env) {
		if option, ok := strings.CutPrefix(word, optionFlag); ok {
			options = append(options, option)
		} else if node, ok := strings.CutPrefix(word, claimEntry); ok {
			claim = node
		}
	}
	return options, claim
}

// Finish waits until the mounts that were at path have saved their data, or for saveWait. It reports a
// failure once.
func (p *Peer) Finish(ctx context.Context, path string) error {
	outage := time.After(saveWait)
	for _, m := range p.list() {
		if m.Path != path {
			continue
		}
		stop := time.AfterFunc(stopAfter, func() { _ = m.use(func() error { m.kept.Stop(); return nil }) })
		defer stop.Stop()
		select {
		case <-m.ended:
		case <-outage:
			p.cfg.Log.Warn("an unmounted volume has unsaved data; keep this node running until the servers answer", "path", path)
			return p.takeLoss(path)
		case <-ctx.Done():
			return proto.E(proto.Busy, "unmount", path, "its data is still being saved")
		}
	}
	return p.takeLoss(path)
}

// Lock excludes the other calls for a path in all peers. It does not wait.
func (p *Peer) Lock(path string) (unlock func(), err error) {
	file, err := os.OpenFile(filepath.Join(p.cfg.StateDir, "locks"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	hash := fnv.New64a()
	hash.Write([]byte(path))
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: int64(hash.Sum64() >> 2), Len: 1}
	if err = unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &lock); err != nil {
		file.Close()
		if err == unix.EAGAIN {
			return nil, proto.E(proto.Busy, "", path, "another call for it is in progress")
		}
		return nil, fmt.Errorf("lock %s: %w", file.Name(), err)
	}
	return func() {
		lock.Type = unix.F_UNLCK // a worker that is being started shares the open file for a moment
		_ = unix.FcntlFlock(file.Fd(), unix.F_OFD_SETLK, &lock)
		file.Close()
	}, nil
}
