package main

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/syncx"
)

// diskRow is a measurement of `make bench-disks`. It returns a figure for each title.
type diskRow struct {
	name   string
	titles []string
	run    func(*diskLab) []float64
	timed  bool // without a throttle, it would measure only the processor
}

var diskRows = []diskRow{
	{"random", []string{"Cold random read of 4 KiB: KiB read"}, coldRandomReads, false},
	{"stream", []string{"Cold sequential read: bytes read for each byte"}, coldStream, false},
	{"small", []string{"Cold read of a 16 KiB file: reads"}, coldSmallFiles, false},
	{"sync", []string{"Small files, then a sync: flushes for each"}, syncedTree, false},
	{"trickle", []string{"20 small files a second: flushes for each"}, trickle, false},
	{"fsync", []string{"4 KiB and `fsync` in an idle file: flushes"}, idleFsyncs, false},
	{"repair-small", []string{"Repair of a small replica: flushes"}, smallRepairs, false},
	{"repair-large", []string{"Repair: bytes read for each byte copied"}, largeRepairs, false},
	{"repair-readers", []string{"Readers during a repair: share of their speed", "Their longest wait, seconds"}, readersInRepair, true},
}

const (
	smallFiles = 500
	smallSize  = 16 * kib
	largeSize  = 128 * mib

	backgroundSync = 12 * time.Second // by then, servers have synced the files that became idle
)

func (d *diskLab) coldFiles(n, size int) {
	d.eachFile(n, writing(size, false))
	d.sync()
	if n > 1 {
		d.pause(backgroundSync) // or it would open every replica during the measurement
	}
	d.dropCaches()
}

// flushesPerReplica includes the flushes that the work leaves for later.
func (d *diskLab) flushesPerReplica(files int, work func()) []float64 {
	return []float64{d.cost(backgroundSync, work).flushes / float64(files*len(d.data))}
}

func coldRandomReads(d *diskLab) []float64 {
	d.coldFiles(1, largeSize)
	reads := 0.0
	cost := d.cost(time.Second, func() {
		d.step(func() error {
			return readAtRandom(d.file(0), largeSize, 0, func(time.Duration) bool { reads++; return reads < 400 })
		})
	})
	return []float64{cost.bytesRead / kib / reads}
}

func coldStream(d *diskLab) []float64 {
	d.coldFiles(1, largeSize)
	return []float64{d.cost(time.Second, func() { d.eachFile(1, readThrough) }).bytesRead / largeSize}
}

func coldSmallFiles(d *diskLab) []float64 {
	d.coldFiles(smallFiles, smallSize)
	return []float64{d.cost(0, func() { d.eachFile(smallFiles, readThrough) }).reads / smallFiles}
}

func syncedTree(d *diskLab) []float64 {
	return d.flushesPerReplica(smallFiles, func() {
		d.eachFile(smallFiles, writing(smallSize, false))
		d.sync()
	})
}

func trickle(d *diskLab) []float64 {
	const files = 200
	write, tick := writing(smallSize, false), time.Tick(time.Second/20)
	return d.flushesPerReplica(files, func() {
		d.eachFile(files, func(path string) error {
			<-tick
			return write(path)
		})
	})
}

func idleFsyncs(d *diskLab) []float64 {
	const files = 200
	d.coldFiles(files, smallSize)
	return d.flushesPerReplica(files, func() { d.eachFile(files, writing(4*kib, true)) })
}

func (d *diskLab) repairCost(files, size int, aftermath time.Duration) diskCounts {
	d.coldFiles(files, size)
	repair := d.loseServer()
	return d.cost(aftermath, func() { d.step(repair) })
}

func smallRepairs(d *diskLab) []float64 {
	return []float64{d.repairCost(smallFiles, smallSize, backgroundSync).flushes / smallFiles}
}

func largeRepairs(d *diskLab) []float64 {
	return []float64{d.repairCost(1, largeSize, time.Second).bytesRead / largeSize}
}

// readersInRepair compares eight random readers of two replicas before a repair with the same from
// the start of its first copy. The page cache is dropped all along, as if the data did not fit.
func readersInRepair(d *diskLab) []float64 {
	const readers, size, calm = 8, 2 * largeSize, 4 * time.Second
	d.coldFiles(1, size)
	repair := d.loseServer()
	var sources []string
	d.eachServer(func(h *host) error {
		paths, _ := h.disk.replicas()
		sources = append(sources, paths...)
		return d.group.limit(h.disk, d.limit)
	})
	if d.err != nil {
		return nil
	}
	ctx, stop := context.WithCancel(d.ctx)
	var group errgroup.Group
	var reads atomic.Int64
	longest := make([]time.Duration, readers)
	for i := range readers {
		group.Go(func() error {
			return readAtRandom(d.file(0), size, i, func(took time.Duration) bool {
				reads.Add(1)
				longest[i] = max(longest[i], took)
				return ctx.Err() == nil
			})
		})
	}
	meter := func() (speed func() float64) {
		start, before := time.Now(), reads.Load()
		return func() float64 { return float64(reads.Load()-before) / time.Since(start).Seconds() }
	}
	during := meter()
	group.Go(func() (err error) {
		for copying := []string(nil); err == nil && syncx.Sleep(ctx, 100*time.Millisecond) == nil; err = evict(sources) {
			if len(copying) == 0 {
				copying, _ = d.data[len(d.data)-1].disk.replicas()
				during = meter()
			}
		}
		return err
	})
	d.pause(time.Second)
	before := meter()
	d.pause(calm)
	normal := before()
	d.step(repair)
	stop()
	d.err = errors.Join(d.err, group.Wait())
	return []float64{during() / normal, slices.Max(longest).Seconds()}
}

// manyStreams returns the MiB/s at which 24 programs write and sync files, and read them cold. The
// data grows with the cluster, or the server that got one chunk more would set the time.
func manyStreams(d *diskLab) []float64 {
	const streams, size = 24, 2 * mib
	files := 16 * len(d.data)
	speed := func(do func(path string) error) float64 {
		start := time.Now()
		d.step(func() error {
			var group errgroup.Group
			group.SetLimit(streams)
			for i := range files {
				group.Go(func() error { return do(d.file(i)) })
			}
			return group.Wait()
		})
		return float64(files*size/mib) / time.Since(start).Seconds()
	}
	d.step(func() error { return d.setThrottle(d.limit) })
	written := speed(writing(size, true))
	d.step(d.remount)
	d.eachServer(func(h *host) error {
		paths, _ := h.disk.replicas()
		return evict(paths)
	})
	return []float64{written, speed(readThrough)}
}
