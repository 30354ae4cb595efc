package readahead

import (
	"context"
	"sync"

	"github.com/distrifs/distrifs/client/internal/window"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/pipeline"
)

const (
	pieceSize = pipeline.MaxPayload // the aligned unit of read-ahead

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
// pieces in a growing window after the reader, concurrently and so from several chunkservers. A
// seek drops them, and random reads pass straight through.
type Stream struct {
	table  *Table
	source Source
	growth window.Doubling[int64]

	mu         sync.Mutex
	content    uint64 // version of the file that the pieces belong to
	next       int64  // end of the furthest sequential read
	sequential bool
	window     int64            // bytes
	pieces     map[int64]*piece // by offset; holds a reference to each
	ctx        context.Context  // of the fetches; canceled when they are dropped
	cancel     context.CancelFunc
}

type piece struct {
	buffer
	start  int64
	served int // bytes read from it; Stream.mu
}

// NewStream returns a Stream that reads at most limit bytes ahead, or none if that is less than a
// piece. It is a value so that an open file can embed it; do not copy it after use.
func (t *Table) NewStream(source Source, limit int64) Stream {
	return Stream{table: t, source: source, growth: window.Doubling[int64]{Min: 2 * pieceSize, Max: limit}}
}

// Read fills p from off. The file has this size and content version, and p ends within it.
func (s *Stream) Read(ctx context.Context, p []byte, off, size int64, content uint64) (err error) {
	if s.growth.Max < pieceSize {
		return s.source.Load(ctx, p, off)
	}
	s.mu.Lock()
	if s.observe(off, int64(len(p)), content); s.sequential {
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

// observe detects sequential reads. s.mu is held.
func (s *Stream) observe(off, n int64, content uint64) {
	near := off >= s.next-slack && off <= s.next+slack
	if content != s.content || !near {
		s.drop()
		s.content = content
	}
	switch {
	case !near:
		s.sequential, s.window, s.next = false, 0, off+n
	case off+n > s.next:
		s.sequential, s.next = s.sequential || s.next > 0, off+n
	}
}

// fetch starts to load the missing pieces of the window. s.mu is held.
func (s *Stream) fetch(off, size int64) {
	if s.ctx == nil {
		s.ctx, s.cancel = context.WithCancel(context.Background())
		s.pieces = map[int64]*piece{}
	}
	if s.window == 0 {
		s.window = s.growth.Next(0)
	}
	started := false
	for start := off / pieceSize * pieceSize; start < min(s.next+s.window, size); start += pieceSize {
		entered := start < off && start < s.next // the reader is within it already
		if entered || s.pieces[start] != nil || start+pieceSize <= s.next-slack {
			continue
		}
		if !s.start(start, min(pieceSize, size-start)) {
			return
		}
		started = true
	}
	if started {
		s.window = s.growth.Next(s.window)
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
	s.pieces[off] = pc
	ctx := s.ctx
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
		case pc != nil && within+n <= int64(len(pc.data)): // otherwise the file has grown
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

func (s *Stream) readPart(ctx context.Context, part part) error {
	pc := part.piece
	if pc != nil {
		select {
		case <-pc.ready:
		case <-ctx.Done():
			return wire.Interrupted(ctx, "read")
		}
	}
	if pc == nil || !pc.ok {
		return s.source.Load(ctx, part.p, part.off)
	}
	copy(part.p, pc.data[part.off-pc.start:])
	s.mu.Lock()
	defer s.mu.Unlock()
	if pc.served += len(part.p); pc.served >= len(pc.data) || pc.start+int64(len(pc.data)) <= s.next-slack {
		s.remove(pc)
	}
	return nil
}

// remove takes a piece out of the reach of new reads. s.mu is held.
func (s *Stream) remove(pc *piece) {
	if s.pieces[pc.start] == pc {
		delete(s.pieces, pc.start)
		pc.Release()
	}
}

// drop removes all pieces and cancels their fetches. s.mu is held.
func (s *Stream) drop() {
	if s.cancel == nil {
		return
	}
	s.cancel()
	for _, pc := range s.pieces {
		pc.Release()
	}
	s.ctx, s.cancel, s.pieces = nil, nil, nil
}
