package logqueue

import (
	"context"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"
)

const (
	maxBytes     = 4 << 20
	lineOverhead = 32
	flushWait    = 2 * time.Second
)

var dropped atomic.Uint64

// Dropped counts the lines that all queues of this process have dropped or failed to write.
func Dropped() uint64 { return dropped.Load() }

// Format makes a logger that writes each record with one Write.
type Format func(io.Writer) *slog.Logger

// Queue writes lines in the background. Each Write is one line.
type Queue struct {
	out    io.Writer
	batch  int
	notice slog.Handler

	mu      sync.Mutex
	lines   []string
	bytes   int
	lost    uint64        // lines that no notice has counted yet
	drained chan struct{} // closed when the goroutine ends; nil: there is none
	moved   time.Time     // when it began its present write
	closed  bool
}

// New returns a queue that joins lines into writes of up to batch bytes. It reports drops in format.
func New(out io.Writer, batch int, format Format) *Queue {
	return &Queue{out: out, batch: batch, notice: format(out).Handler()}
}

// Write queues a line, and never fails.
func (q *Queue) Write(line []byte) (int, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.closed {
		dropped.Add(1)
		return len(line), nil
	}
	q.lines, q.bytes = append(q.lines, string(line)), q.bytes+len(line)+lineOverhead
	for q.bytes > maxBytes {
		q.pop()
		q.lose(1)
	}
	if q.drained == nil {
		q.drained, q.moved = make(chan struct{}), time.Now()
		go q.drain()
	}
	return len(line), nil
}

func (q *Queue) pop() (line string) {
	line, q.lines[0], q.lines = q.lines[0], "", q.lines[1:]
	q.bytes -= len(line) + lineOverhead
	return line
}

func (q *Queue) lose(lines uint64) {
	q.lost += lines
	dropped.Add(lines)
}

func (q *Queue) drain() {
	var batch []byte
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.lines) > 0 {
		lost, count := q.lost, uint64(0)
		for batch = batch[:0]; len(q.lines) > 0 && (count == 0 || len(batch)+len(q.lines[0]) <= q.batch); count++ {
			batch = append(batch, q.pop()...)
		}
		q.moved = time.Now()
		q.mu.Unlock()
		reported := lost > 0 && q.report(lost) == nil
		_, err := q.out.Write(batch)
		q.mu.Lock()
		if reported {
			q.lost -= lost
		}
		if err != nil {
			q.lose(count)
		}
	}
	close(q.drained)
	q.lines, q.drained = nil, nil
}

// report goes around the logger, which would filter by level and hide the error.
func (q *Queue) report(lost uint64) error {
	record := slog.NewRecord(time.Now(), slog.LevelWarn, "dropped lines that the log did not take", 0)
	record.AddAttrs(slog.Uint64("lines", lost))
	return q.notice.Handle(context.Background(), record)
}

// Flush waits until the queue is empty. It does not wait again for a write that has been stuck for
// as long as it would wait.
func (q *Queue) Flush() {
	q.mu.Lock()
	drained, moved := q.drained, q.moved
	q.mu.Unlock()
	if drained != nil {
		select {
		case <-drained:
		case <-time.After(flushWait - time.Since(moved)):
		}
	}
}

// Close flushes the queue. Later lines are dropped, and so are those that it could not flush.
func (q *Queue) Close() {
	q.mu.Lock()
	q.closed = true
	q.mu.Unlock()
	q.Flush()
	q.mu.Lock()
	defer q.mu.Unlock()
	q.lose(uint64(len(q.lines)))
	q.lines, q.bytes = nil, 0
}
