package datadir

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/internal/syncx"
)

// The probe writes 4 KiB to the file "probe" and syncs it, every probeEvery. That finds a failed or
// read-only disk even if it is idle, and its latency measures the disk whatever the workload is
// (slowdisk.go).
const (
	probeName  = "probe"
	probeEvery = 10 * time.Second
	probeGrace = time.Second // how long a stop waits for a probe in progress

	// A suspected disk hangs if its probe takes longer. It has stalled a write for seconds by then.
	hangAfter = 250 * time.Millisecond
	// Any other disk hangs if its probe takes this long.
	HangLimit = 10 * time.Second
)

// RunProbes probes the disk until ctx ends. After SuspectHang the disk is probed at once, and if
// that takes longer than hangAfter, it counts as hanging until the probe ends. So it does after
// HangLimit in any case.
func (d *Dir) RunProbes(ctx context.Context) {
	ticker := time.NewTicker(probeEvery)
	defer ticker.Stop()
	done := make(chan time.Duration, 1)
	var began time.Time // of the probe in progress; zero: there is none
	var overdue <-chan time.Time
	begin := func(now time.Time) {
		began = now
		overdue = time.After(HangLimit)
		go func() { done <- d.ProbeOnce() }()
	}
	var verdict <-chan time.Time // fires when a suspected disk counts as hanging
	var again <-chan time.Time   // fires while it is in doubt whether the disk is slow
	for {
		select {
		case <-ticker.C:
			if now := time.Now(); began.IsZero() {
				begin(now)
			}
		case <-again:
			if began.IsZero() {
				begin(time.Now())
			}
		case <-d.suspicions:
			if began.IsZero() {
				begin(time.Now())
			}
			if verdict == nil {
				verdict = time.After(hangAfter)
			}
		case <-verdict:
			verdict = nil
			d.setHangs(!began.IsZero())
		case <-overdue:
			d.setHangs(true)
		case took := <-done:
			began, overdue = time.Time{}, nil
			d.setHangs(false)
			if took >= 0 && d.RecordLatency(time.Now(), took) {
				again = time.After(resampleEvery)
			}
		case <-ctx.Done():
			if !began.IsZero() {
				awaitProbe(done)
			}
			return
		}
	}
}

// awaitProbe waits for the end of a probe, but not for a hung disk.
func awaitProbe(done <-chan time.Duration) {
	select {
	case <-done:
	case <-time.After(probeGrace):
	}
}

// ProbeOnce probes the disk and returns the latency. A negative result means that the probe failed,
// which is recorded.
func (d *Dir) ProbeOnce() time.Duration {
	defer d.probeFailed()
	if d.Writable() != nil {
		_ = d.writeProbe(0) // a failed disk may hang as well
		return -1
	}
	began := time.Now()
	if err := d.writeProbe(os.O_CREATE); err != nil {
		_ = d.Failed("probe", d.path, err) // the directory leaves service and is reported
		return -1
	}
	return time.Since(began)
}

// probeFailed finds out whether a failed disk can still be read. One bad file does not decide that.
func (d *Dir) probeFailed() {
	if d.Writable() == nil {
		return
	}
	err := d.readUncached(superblock.Name)
	unreadable := err != nil && !disk.IsExhausted(err) && d.readUncached(probeName) != nil
	d.mu.Lock()
	defer d.mu.Unlock()
	d.unreadable = unreadable
	d.updateCondition()
}

func (d *Dir) readUncached(name string) error {
	file, err := d.fs.OpenFile(filepath.Join(d.path, name), os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer file.Close() // it was only read
	disk.Evict(file)
	_, err = file.ReadAt(make([]byte, 1), 0)
	return err
}

// TryWrite is Writable, except that it passes a failed disk on which a synced write still succeeds.
func (d *Dir) TryWrite() error {
	err := d.Writable()
	if err != nil && !d.IsRetired() && d.writeProbe(os.O_CREATE) == nil {
		return nil
	}
	return err
}

func (d *Dir) writeProbe(flags int) error {
	file, err := d.OpenFile(filepath.Join(d.path, probeName), os.O_RDWR|flags)
	if err != nil {
		return err
	}
	defer file.Close() // it was synced, or has failed already
	if _, err := file.WriteAt(chunkfile.ZeroBlock[:], 0); err != nil {
		return err
	}
	return file.Sync()
}

// SuspectHang has the disk probed at once.
func (d *Dir) SuspectHang() { syncx.Notify(d.suspicions) }

func (d *Dir) setHangs(hangs bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.hangs == hangs {
		return
	}
	if d.hangs = hangs; hangs {
		d.stopResponding()
		d.log.Error("disk is not responding; data directory takes no writes and its replicas will be re-replicated")
	} else {
		d.responding, d.stopResponding = context.WithCancel(context.Background())
		d.log.Info("disk is responding again")
	}
	d.updateCondition()
}
