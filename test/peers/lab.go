package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/mounts"
)

const copies = 3

// lab is one running system: its hosts, servers and mounts.
type lab struct {
	system       *system
	dir          string // for stores, settings, logs and mount points
	bin          string
	extraOptions string // of every mount of DistriFS
	delay        time.Duration
	rate         int // Mbit/s
	diskType     string
	env          []string

	ctx     context.Context // when it ends, the processes are killed
	cancel  context.CancelCauseFunc
	killed  chan struct{}
	failure atomic.Pointer[error] // of a daemon

	bridge              *host
	meta, data, clients []*host
	mounted             int      // the first clients
	work                []string // the directory for the workloads, through each client

	mu    sync.Mutex // guards hosts against kill
	hosts []*host
}

// startLab starts a system with one client. The caller must call stop, even after an error.
func startLab(ctx context.Context, s *system, o *options, dir string) (l *lab, err error) {
	l = &lab{system: s, dir: dir, bin: cmp.Or(s.baseline, o.bin), extraOptions: o.mountOptions, delay: o.delay, rate: o.rate, diskType: o.diskType, killed: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancelCause(ctx)
	context.AfterFunc(l.ctx, func() {
		l.kill()
		close(l.killed)
	})
	if s.external != nil {
		return l, l.useExternal()
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return l, err
	}
	if err := l.startNetwork(); err != nil {
		return l, err
	}
	if l.data, err = l.newHosts("data", cmp.Or(o.servers, copies)); err != nil {
		return l, err
	}
	if l.diskType != "" {
		for _, h := range l.data {
			if err := l.addDisk(h); err != nil {
				return l, err
			}
		}
		if s.local {
			l.work = []string{l.data[0].disk.dir + "/work"}
			return l, os.Mkdir(l.work[0], 0o755)
		}
	}
	if err := s.start(l); err != nil {
		return l, err
	}
	if err := l.mountFirst(); err != nil {
		return l, err
	}
	return l, l.await("a writable mount", func() error { return os.Mkdir(l.work[0], 0o755) })
}

// mountFirst mounts one client, and waits until its files get all copies.
func (l *lab) mountFirst() error {
	if err := l.setMounts(1); err != nil || l.system.ready == nil {
		return err
	}
	client := l.clients[0]
	return l.await("three copies", func() error { return l.system.ready(l, client, l.mountPoint(client)) })
}

func (l *lab) useExternal() error {
	dir, err := os.MkdirTemp(l.system.external[0], "bench-peers-")
	if err != nil {
		return err
	}
	for _, mount := range l.system.external {
		l.work = append(l.work, filepath.Join(mount, filepath.Base(dir)))
	}
	return nil
}

// stop kills the system and removes all that it had. Nothing needs a clean shutdown.
func (l *lab) stop() (err error) {
	l.cancel(nil)
	<-l.killed
	if l.system.external != nil && len(l.work) > 0 {
		return os.RemoveAll(l.work[0])
	}
	for _, h := range l.clients {
		_ = unix.Unmount(l.mountPoint(h), unix.MNT_DETACH) // it may not be mounted
	}
	for _, h := range l.hosts {
		if h.disk != nil {
			_ = unix.Unmount(h.disk.dir, unix.MNT_DETACH) // likewise
		}
		err = errors.Join(err, unix.Unmount(h.namespace(), unix.MNT_DETACH), os.Remove(h.namespace()))
	}
	return errors.Join(err, os.RemoveAll(l.dir))
}

func (l *lab) path(name ...string) string { return filepath.Join(l.dir, filepath.Join(name...)) }

func (l *lab) mountPoint(h *host) string { return l.path("mnt", h.name) }

// writeFile writes lines to a file in the lab's directory, and returns its path.
func (l *lab) writeFile(name string, lines ...string) (string, error) {
	return l.path(name), os.WriteFile(l.path(name), []byte(strings.Join(lines, "\n")+"\n"), 0o644)
}

func (l *lab) makeDirs(names ...string) (err error) {
	for _, name := range names {
		err = errors.Join(err, os.MkdirAll(l.path(name), 0o755))
	}
	return err
}

// setMounts leaves exactly n clients mounted.
func (l *lab) setMounts(n int) error {
	if l.system.external != nil {
		return nil
	}
	for ; l.mounted > n; l.mounted-- {
		if err := l.unmount(l.clients[l.mounted-1]); err != nil {
			return err
		}
	}
	for ; l.mounted < n; l.mounted++ {
		if len(l.clients) == l.mounted {
			if err := l.addClient(); err != nil {
				return err
			}
		}
		if err := l.mount(l.clients[l.mounted]); err != nil {
			return err
		}
	}
	return nil
}

// remount replaces the client processes, which empties their caches.
func (l *lab) remount() error {
	n := l.mounted
	if err := l.setMounts(0); err != nil {
		return err
	}
	return l.setMounts(n)
}

func (l *lab) addClient() error {
	h, err := l.newHost("client" + strconv.Itoa(len(l.clients)+1))
	if err != nil {
		return err
	}
	l.clients, l.work = append(l.clients, h), append(l.work, l.mountPoint(h)+"/work")
	if l.delay > 0 {
		if err := l.delayLink(h, l.delay); err != nil {
			return err
		}
	}
	return os.MkdirAll(l.mountPoint(h), 0o755)
}

func (l *lab) mount(h *host) error {
	dir := l.mountPoint(h)
	if err := l.system.mount(l, h, dir); err != nil {
		return err
	}
	return l.await("the mount", func() error {
		if _, ok, err := mounts.At(dir); err != nil || !ok {
			return errors.Join(err, errors.New("nothing is mounted"))
		}
		_, err := os.Stat(dir) // some clients mount before they connect
		return err
	})
}

// unmount also waits for the client to exit, because it may still be writing or holding leases.
func (l *lab) unmount(h *host) error {
	h.mayExit.Store(true)
	err := l.await("the unmount", func() error { return unix.Unmount(l.mountPoint(h), 0) })
	if err != nil || l.system.lingers {
		return err
	}
	return l.awaitExit(h)
}

func (l *lab) awaitExit(h *host) error {
	return l.await(h.name+" to exit", func() error {
		if pids := processesOn(h); len(pids) > 0 {
			return fmt.Errorf("process %d is still running", slices.Min(pids))
		}
		return nil
	})
}
