package diskcache

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"time"

	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/iothread"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/pipeline"
)

const (
	// PieceSize bounds the ranges of all methods: each lies within one aligned piece.
	PieceSize = pipeline.MaxPayload
	// MinSize is the least Config.Size.
	MinSize = 4 * segmentSize

	maxReads     = 32          // on the disk at a time
	readTimeout  = time.Second // then the disk counts as slow
	bypassTime   = 5 * time.Second
	storeTimeout = time.Minute
	closeTimeout = 2 * time.Second
	maxWholeRead = 72 << 10 // a file up to this size is read with one access, not one for its tags too
	maxQueued    = 1 << 12  // ranges
)

var (
	errSlow     = errors.New("the cache disk does not answer in time")
	storeDelays = backoff.Policy{Min: time.Millisecond, Max: 100 * time.Millisecond} // for room in the queue
)

// Config holds the settings and dependencies of a Cache.
type Config struct {
	FS        disk.FS
	Dir       string
	Size      int64 // bytes on the disk
	MaxFiles  int
	QueueSize int64 // bytes that wait to be written
	Random    func() uint64
	Logger    *slog.Logger
}

// Stats describes a cache. Amounts of data are in bytes.
type Stats struct {
	// Hits is the data that the cache has supplied, and Misses what chunkservers have.
	Hits, Misses uint64
	// Dropped is the data that was not stored, because the disk was slow, full, failing or locked.
	Dropped uint64
	// Evicted is the space that was freed for newer data.
	Evicted uint64
	// Errors counts failed, damaged and overdue operations of the disk.
	Errors uint64
	// Used is the space that the cache takes, and Size its limit. Used is 0 while another process
	// writes to the directory.
	Used, Size int64
}

// Cache is safe for concurrent use.
type Cache struct {
	cfg    Config
	root   string
	reads  chan struct{} // a token for each read on the disk
	queue  chan *job
	opened chan struct{} // closed after the first attempt to use the directory
	done   chan struct{} // closed when the writer has ended
	warn   rate.Sometimes

	openError error // valid once opened is closed

	mu      sync.Mutex
	private bool   // no other user can have put files into the directory
	index   *index // nil unless this process writes, and has listed the directory
	queued  int64
	overdue int       // reads that were abandoned and are still on the disk
	resume  time.Time // until then reads bypass the disk
	closed  bool
	stats   Stats
}

// Open returns a cache even if its directory is unusable. It then logs why, and keeps trying.
func Open(cfg Config) *Cache {
	c := &Cache{
		cfg: cfg, root: filepath.Join(cfg.Dir, formatName),
		reads: make(chan struct{}, maxReads), queue: make(chan *job, maxQueued),
		opened: make(chan struct{}), done: make(chan struct{}), warn: rate.Sometimes{Interval: 10 * time.Minute},
	}
	iothread.Go((&writer{Cache: c}).run)
	await(c.opened, readTimeout)
	return c
}

// OpenError returns why the cache could store nothing when it was opened, or nil.
func (c *Cache) OpenError() error {
	if !syncx.IsClosed(c.opened) {
		return errSlow
	}
	return c.openError
}

// Close stores what is queued and releases the directory, unless that takes long.
func (c *Cache) Close() {
	c.mu.Lock()
	c.closed = true
	close(c.queue)
	c.mu.Unlock()
	await(c.done, closeTimeout)
	s := c.Stats()
	c.cfg.Logger.Info("closed the disk cache", "hit_bytes", s.Hits, "miss_bytes", s.Misses, "dropped_bytes", s.Dropped, "errors", s.Errors)
}

func await(done <-chan struct{}, timeout time.Duration) {
	select {
	case <-done:
	case <-time.After(timeout):
	}
}

// Stats returns the current counters.
func (c *Cache) Stats() Stats {
	c.mu.Lock()
	defer c.mu.Unlock()
	s := c.stats
	if s.Size = c.cfg.Size; c.index != nil {
		s.Used = c.index.used
	}
	return s
}

// Missed counts data that came from chunkservers.
func (c *Cache) Missed(n int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats.Misses += uint64(n)
}

// Has reports whether some of the piece at off was stored and not evicted. It does no I/O.
func (c *Cache) Has(key *Key, off int64) bool {
	s := key.segmentAt(off)
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.index != nil && c.index.has(s.fileID, off)
}

// Read fills p from off and returns true, or leaves p alone.
func (c *Cache) Read(ctx context.Context, key *Key, p []byte, off int64) bool {
	blocks := c.readBlocks(ctx, key, off, len(p))
	if blocks == nil {
		return false
	}
	copy(p, blocks.Bytes[off%blockSize:])
	blocks.Release()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.stats.Hits += uint64(len(p))
	return true
}

// Verify reports whether Read would succeed.
func (c *Cache) Verify(ctx context.Context, key *Key, off int64, n int) bool {
	blocks := c.readBlocks(ctx, key, off, n)
	if blocks != nil {
		blocks.Release()
	}
	return blocks != nil
}

// readBlocks returns the whole blocks around a range, or nil.
func (c *Cache) readBlocks(ctx context.Context, key *Key, off int64, n int) *pipeline.Buffer {
	s := key.segmentAt(off)
	if !c.worthReading(s.fileID, off) {
		return nil
	}
	start, end := key.Align(off, n)
	blocks, err := c.readInTime(ctx, &s, start, int(end-start))
	if err != nil && err != errAbsent && !errors.Is(err, fs.ErrNotExist) && ctx.Err() == nil {
		c.failed("read", s.path(), err)
	}
	return blocks
}

func (c *Cache) worthReading(id fileID, off int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case !c.private || c.overdue > 0 || time.Now().Before(c.resume):
		return false
	case c.index == nil:
		return true
	}
	c.index.touch(id.place)
	return c.index.has(id, off)
}

// readInTime leaves the disk to another goroutine, because nothing interrupts a hung system call.
func (c *Cache) readInTime(ctx context.Context, s *segment, off int64, n int) (*pipeline.Buffer, error) {
	timeout := time.NewTimer(readTimeout)
	defer timeout.Stop()
	select {
	case c.reads <- struct{}{}:
	case <-timeout.C:
		c.bypass(0)
		return nil, errSlow
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	blocks := pipeline.GetBuffer(n)
	result, abandoned := make(chan error), make(chan error, 1)
	iothread.Go(func() {
		defer func() { <-c.reads }()
		select {
		case result <- c.readFile(s, blocks.Bytes, off):
		case why := <-abandoned:
			if blocks.Release(); why == errSlow {
				c.bypass(-1)
			}
		}
	})
	select {
	case err := <-result:
		if err != nil {
			blocks.Release()
			return nil, err
		}
		return blocks, nil
	case <-timeout.C:
		c.bypass(+1)
		abandoned <- errSlow
		return nil, errSlow
	case <-ctx.Done():
		abandoned <- ctx.Err()
		return nil, ctx.Err()
	}
}

func (c *Cache) readFile(s *segment, p []byte, off int64) error {
	f, err := c.cfg.FS.OpenFile(filepath.Join(c.root, s.path()), os.O_RDONLY, 0)
	if err != nil {
		return err
	}
	defer f.Close()
	if s.fileSize() > maxWholeRead {
		return s.read(f, p, off)
	}
	whole := pipeline.GetBuffer(int(s.fileSize()))
	defer whole.Release()
	n, err := f.ReadAt(whole.Bytes, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return err
	}
	return s.read(bytes.NewReader(whole.Bytes[:n]), p, off)
}

// bypass keeps reads off the disk for a while, and counts those that are overdue.
func (c *Cache) bypass(overdue int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.overdue += overdue
	c.resume = time.Now().Add(bypassTime)
}

func (c *Cache) failed(op, name string, err error) {
	c.mu.Lock()
	c.stats.Errors++
	c.mu.Unlock()
	c.warn.Do(func() {
		c.logWarning("an operation of the disk cache has failed; the data concerned comes from the chunkservers",
			"operation", op, "file", filepath.Join(c.root, name), "error", err)
	})
}

// logWarning uses another goroutine, because the writer's thread lacks the log's descriptor.
func (c *Cache) logWarning(message string, args ...any) {
	var logged sync.WaitGroup
	logged.Go(func() { c.cfg.Logger.Warn(message, args...) })
	logged.Wait()
}

// Put queues a range from Key.Align to be stored, and takes over its buffer.
func (c *Cache) Put(key *Key, blocks *pipeline.Buffer, off int64) {
	j := &job{segment: key.segmentAt(off), blocks: blocks, off: off}
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.enqueue(j) {
		c.stats.Dropped += uint64(len(blocks.Bytes))
		blocks.Release()
	}
}

// Store is Put that waits until the range is stored, or says why it is not.
func (c *Cache) Store(ctx context.Context, key *Key, blocks *pipeline.Buffer, off int64) error {
	j := &job{segment: key.segmentAt(off), blocks: blocks, off: off, result: make(chan error, 1)}
	ctx, cancel := context.WithTimeoutCause(ctx, storeTimeout, errSlow)
	defer cancel()
	for delay := storeDelays.Start(); ; {
		c.mu.Lock()
		queued := c.enqueue(j)
		c.mu.Unlock()
		if queued {
			break
		}
		if delay.Wait(ctx) != nil {
			blocks.Release()
			return context.Cause(ctx)
		}
	}
	select {
	case err := <-j.result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// enqueue needs mu.
func (c *Cache) enqueue(j *job) bool {
	memory := int64(cap(j.blocks.Bytes))
	if c.closed || c.queued+memory > c.cfg.QueueSize || len(c.queue) == cap(c.queue) {
		return false
	}
	c.queued += memory
	c.queue <- j
	return true
}
