package main

import (
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/syncx"
)

const (
	kib = 1 << 10
	mib = 1 << 20
)

// diskLab is a lab whose servers have loop devices. After an error, its steps do nothing.
type diskLab struct {
	*lab
	group cgroup
	limit throttle // applies while something is measured
	err   error
}

func (d *diskLab) step(do func() error) {
	if d.err == nil {
		d.err = errors.Join(do(), d.ctx.Err())
	}
}

func (d *diskLab) eachServer(do func(*host) error) {
	for _, h := range d.data {
		d.step(func() error { return do(h) })
	}
}

func (d *diskLab) pause(length time.Duration) {
	d.step(func() error { return syncx.Sleep(d.ctx, length) })
}

// sync syncs the whole mount. Most FUSE filesystems ignore syncfs, so it also syncs the root.
func (d *diskLab) sync() {
	root := filepath.Dir(d.work[0])
	d.step(func() error { return d.runAll(nil, []string{"sync", root}, []string{"sync", "-f", root}) })
}

func (d *diskLab) setThrottle(limit throttle) (err error) {
	for _, h := range d.data {
		err = errors.Join(err, d.group.limit(h.disk, limit))
	}
	return err
}

// counts makes the filesystems write what they hold, and sums the counts of all disks.
func (d *diskLab) counts() (sum diskCounts) {
	d.eachServer(func(h *host) error {
		return errors.Join(d.runAll(nil, []string{"sync", "-f", h.disk.dir}), h.disk.addCounts(&sum))
	})
	return sum
}

// cost throttles the disks, and returns what they do during some work and for a while after it.
func (d *diskLab) cost(aftermath time.Duration, work func()) diskCounts {
	before := d.counts()
	d.step(func() error { return d.setThrottle(d.limit) })
	work()
	d.pause(aftermath)
	after := d.counts()
	return diskCounts{after.reads - before.reads, after.bytesRead - before.bytesRead, after.flushes - before.flushes}
}

func (d *diskLab) stopServer(h *host) error {
	for _, pid := range processesOn(h) {
		h.mayExit.Store(true)
		_ = unix.Kill(pid, unix.SIGTERM) // it may have ended
	}
	return d.awaitExit(h)
}

// dropCaches restarts the client and the chunkservers, and mounts the disks again.
func (d *diskLab) dropCaches() {
	d.step(func() error { return d.setMounts(0) })
	d.eachServer(d.stopServer)
	d.eachServer(func(h *host) error {
		if err := d.await("the unmount", func() error { return unix.Unmount(h.disk.dir, 0) }); err != nil {
			return err
		}
		return d.mountDisk(h.disk)
	})
	if !d.system.local {
		d.eachServer(func(h *host) error { return d.system.startData(d.lab, h) })
		d.step(d.mountFirst)
		d.pause(3 * time.Second) // the servers finish their reports
	}
}

// loseServer stops the first chunkserver, and adds a host with an empty disk as the last. The
// function that it returns starts the repair, and waits for its end.
func (d *diskLab) loseServer() (repair func() error) {
	var spare *host
	first := d.data[0]
	d.step(func() (err error) {
		if spare, err = d.newHost("spare"); err != nil {
			return err
		}
		return errors.Join(d.addDisk(spare), d.stopServer(first))
	})
	if d.err == nil {
		d.data = append(d.data, spare)
	}
	_, wanted := first.disk.replicas()
	return func() error {
		if d.system.local {
			return d.runAll(nil, []string{"cp", "-a", d.work[0], spare.disk.dir})
		}
		if err := d.system.startData(d.lab, spare); err != nil {
			return err
		}
		return d.await("the repair", func() error {
			if _, n := spare.disk.replicas(); n < wanted {
				return fmt.Errorf("%d of %d replicas are restored", n, wanted)
			}
			return nil
		})
	}
}

func (d *diskLab) file(i int) string { return fmt.Sprintf("%s/file-%05d", d.work[0], i) }

func (d *diskLab) eachFile(n int, do func(path string) error) {
	for i := range n {
		d.step(func() error { return do(d.file(i)) })
	}
}

// writing returns a function that writes the first bytes of a file, which it may create.
func writing(size int, sync bool) func(path string) error {
	data := make([]byte, min(size, mib))
	_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
	return func(path string) error {
		f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE, 0o644)
		if err != nil {
			return err
		}
		for left := size; left > 0 && err == nil; left -= len(data) {
			_, err = f.Write(data[:min(left, len(data))])
		}
		if sync && err == nil {
			err = f.Sync()
		}
		return errors.Join(err, f.Close())
	}
}

func readThrough(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	for buffer := make([]byte, 128*kib); err == nil; {
		_, err = f.Read(buffer)
	}
	if err == io.EOF {
		return nil
	}
	return err
}

// readAtRandom makes direct reads of 4 KiB, and passes the time of each to more until that is false.
func readAtRandom(path string, size, seed int, more func(took time.Duration) bool) error {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_DIRECT, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	block, err := unix.Mmap(-1, 0, 4*kib, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS) // aligned
	if err != nil {
		return err
	}
	for random := rand.New(rand.NewPCG(uint64(seed), 0)); ; {
		start := time.Now()
		_, err := f.ReadAt(block, int64(random.IntN(size/len(block))*len(block)))
		if err != nil || !more(time.Since(start)) {
			return errors.Join(err, unix.Munmap(block))
		}
	}
}
