package readahead

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/internal/waits"
	"github.com/distrifs/distrifs/pipeline"
)

const (
	pieceSize = pipeline.MaxPayload // a piece lies within one aligned range of this size
	minWindow = 64 << 10

	// slack is how far a read may be from the previous one and still count as sequential. The
	// kernel sends its own read-ahead concurrently and out of order.
	slack = pieceSize
)

// Source is the file that a Stream reads.
type Source interface {
	// Load fills p from off. The range lies before the end of the file.
	Load(ctx context.Context, p []byte, off int64) error
}

// Stream is the read-ahead of one open file. From the second sequential read on, it fetches the
// pieces in a window after the reader, concurrently. A seek or a change of the file drops them, and
// random reads pass straight through.
//
// The window is as large as what has been read since then. So what is dropped stays in proportion
// to what is used, however often the file changes.
type Stream struct {
	table  *Table
	source Source
	limit  int64 // of the window

	reading atomic.Int32 // calls of Read in progress

	mu         sync.Mutex
	lastRead   time.Time
	content    uint64 // version of the file that the pieces belong to
	began      int64  // start of the sequential reads
	next       int64  // end of the furthest one
	read       int64  // their bytes, which leaves out the gaps between them
	sequential bool
	pieces     map[int64]*piece // by aligned offset; holds a reference to each
	ctx        context.Context  // of the fetches; canceled when they are dropped
	cancel     context.CancelFunc
}

type piece struct {
	buffer
	start  int64
	served int // bytes read from it; Stream.mu
	waits  waits.Log
}

func (pc *piece) end() int64 { return pc.start + int64(len(pc.data)) }

func align(off int64) int64 { return off - off%pieceSize }

// NewStream returns a Stream that reads at most limit bytes ahead, or none if that is less than a
// piece. It is a value so that an open file can embed it; do not copy it after use.
func (t *Table) NewStream(source Source, limit int64) Stream {
	return Stream{table: t, source: source, limit: limit}
}

// Read fills p from off. The file has this size and content version, and p ends within it.
func (s *Stream) Read(ctx context.Context, p []byte, off, size int64, content uint64) (err error) {
	if s.limit < pieceSize {
		return s.source.Load(ctx, p, off)
	}
	s.reading.Add(1)
	defer s.reading.Add(-1)
	s.mu.Lock()
	s.lastRead = time.Now()
	if s.observe(off, int64(len(p)), content); s.sequential && off+int64(len(p)) == s.next {
		s.fetch(off, size)
	}
	parts := s.split(p, off)
	s.mu.Unlock()
	for _, part := range parts {
		if err == nil {
			err = s.readPart(ctx, part)
		}
		if part.piece != nil {
			part.piece.Release()
		}
	}
	return err
}

// Close drops what was read ahead.
func (s *Stream) Close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.drop()
}

func (s *Stream) dropIfIdle() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.reading.Load() == 0 && time.Since(s.lastRead) >= idleTime {
		s.drop()
	}
}

// observe detects sequential reads. s.mu is held.
func (s *Stream) observe(off, n int64, content uint64) {
	near := off >= s.next-slack && off <= s.next+slack
	switch {
	case content != s.content || !near || s.next == 0:
		s.drop()
		s.content, s.sequential, s.began, s.next, s.read = content, false, off, off+n, 0
	case off+n > s.next:
		s.sequential, s.next = true, off+n
	}
	s.read += n
}

// fetch starts to load what the window lacks, for the furthest read, which is at off. s.mu is held.
func (s *Stream) fetch(off, size int64) {
	if s.ctx == nil {
		s.ctx, s.cancel = context.WithCancel(context.Background())
		s.pieces = map[int64]*piece{}
		s.table.setHolder(s, true)
	}
	window := min(max(min(s.read, s.next-s.began), minWindow), s.limit)
	for at := align(off); at < min(s.next+window, size); at += pieceSize {
		start, end := at, min(at+pieceSize, size)
		if at < off { // the reader is within it, and would wait for all of it
			start, end = off, min(end, s.next+window)
		}
		pc := s.pieces[at]
		switch {
		case pc != nil && pc.end() >= min(s.next, end), start > at && end <= s.next: // nothing to gain
			continue
		case pc != nil:
			s.remove(pc)
		}
		if !s.start(start, end-start) {
			return
		}
	}
}

// start loads one piece in the background if there is memory for it. s.mu is held.
func (s *Stream) start(off, n int64) bool {
	pc := &piece{start: off}
	if !s.table.reserve(&pc.buffer, pieceSize) {
		return false
	}
	pc.mem = pipeline.GetBuffer(int(n))
	pc.data = pc.mem.Bytes[:n]
	s.pieces[align(off)] = pc
	ctx := waits.With(s.ctx, &pc.waits)
	s.table.spawn(func() {
		err := s.source.Load(ctx, pc.data, off)
		if err != nil {
			s.mu.Lock()
			s.remove(pc)
			s.mu.Unlock()
		}
		pc.Fetched(err == nil)
	})
	return true
}

// part is a range of a read. It holds a reference to its piece, or is read directly.
type part struct {
	p     []byte
	off   int64
	piece *piece
}

// split divides a read among the pieces, and joins adjacent ranges that have none. s.mu is held.
func (s *Stream) split(p []byte, off int64) (parts []part) {
	for len(p) > 0 {
		within := off % pieceSize
		n := min(int64(len(p)), pieceSize-within)
		pc, last := s.pieces[off-within], len(parts)-1
		switch {
		case pc != nil && pc.start <= off && off+n <= pc.end():
			pc.refs.Add(1)
			parts = append(parts, part{p[:n], off, pc})
		case last >= 0 && parts[last].piece == nil:
			parts[last].p = parts[last].p[:len(parts[last].p)+int(n)]
		default:
			parts = append(parts, part{p[:n], off, nil})
		}
		p, off = p[n:], off+n
	}
	return parts
}

// await waits for the end of the fetch. It returns false if ctx ends first.
func (pc *piece) await(ctx context.Context) bool {
	if !syncx.IsClosed(pc.ready) {
		defer waits.Of(ctx).BeginFunc(pc.waits.Longest).End()
	}
	select {
	case <-pc.ready:
		return true
	case <-ctx.Done():
		return false
	}
}

func (s *Stream) readPart(ctx context.Context, part part) error {
	pc := part.piece
	if pc != nil && !pc.await(ctx) {
		return wire.Interrupted(ctx, "read")
	}
	if pc == nil || !pc.ok {
		return s.source.Load(ctx, part.p, part.off)
	}
	copy(part.p, pc.data[part.off-pc.start:])
	s.mu.Lock()
	defer s.mu.Unlock()
	if pc.served += len(part.p); pc.served >= len(pc.data) || pc.end() <= s.next-slack {
		s.remove(pc)
	}
	return nil
}

// remove takes a piece out of the reach of new reads. s.mu is held.
func (s *Stream) remove(pc *piece) {
	if s.pieces[align(pc.start)] == pc {
		delete(s.pieces, align(pc.start))
		pc.Release()
	}
}

// drop removes all pieces and cancels their fetches. s.mu is held.
func (s *Stream) drop() {
	if s.cancel == nil {
		return
	}
	s.cancel()
	s.table.setHolder(s, false)
	for _, pc := range s.pieces {
		pc.Release()
	}
	s.ctx, s.cancel, s.pieces = nil, nil, nil
}
