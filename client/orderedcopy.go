package client

import (
	"context"
	"io"
	"time"

	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/pipeline"
)

// cutBackTimeout bounds the attempt to cut a failed copy back to its intact prefix.
const cutBackTimeout = 5 * time.Second

// copySource is what a transfer reads.
type copySource struct {
	size   int64 // expected; the copy ends where readAt does, as files of /proc need
	readAt func(ctx context.Context, p []byte, off int64) (int, error)
}

// pieceRead is the read of one piece. Its other fields are valid when done is closed.
type pieceRead struct {
	done chan struct{}
	mem  *pipeline.Buffer
	n    int
	err  error
}

func (s copySource) startRead(ctx context.Context, off int64) *pieceRead {
	r := &pieceRead{done: make(chan struct{}), mem: pipeline.GetBuffer(PieceSize)}
	go func() {
		defer close(r.done)
		r.n, r.err = s.readAt(ctx, r.mem.Bytes, off)
	}()
	return r
}

// copyInOrder reads several pieces at once from off on, and writes them strictly in order: however
// the copy ends, what was written is a prefix. It returns the offset that it has reached.
func (s copySource) copyInOrder(ctx context.Context, off int64, opts TransferOptions, write func(p []byte, off int64) error) (int64, error) {
	if opts.Parallel <= 0 {
		opts.Parallel = defaultParallel
	}
	ctx, cancel := context.WithCancel(ctx)
	var reads []*pieceRead
	defer func() {
		cancel()
		for _, r := range reads {
			<-r.done
			r.mem.Release()
		}
	}()
	for next := off; ctx.Err() == nil; {
		for ; len(reads) == 0 || len(reads) < opts.Parallel && next < s.size; next += PieceSize {
			reads = append(reads, s.startRead(ctx, next))
		}
		r := reads[0]
		<-r.done
		if r.err != nil && r.err != io.EOF {
			return off, r.err
		}
		if r.n > 0 {
			if err := write(r.mem.Bytes[:r.n], off); err != nil {
				return off, err
			}
			off += int64(r.n)
			opts.report(off, s.size)
		}
		if r.n < PieceSize {
			return off, nil
		}
		r.mem.Release()
		reads = reads[1:]
	}
	return off, wire.Interrupted(ctx, "transfer")
}

// copyToFile is copyInOrder to a file of a cluster that ends at start. Chunks travel on separate
// chains, so each is flushed before the next begins: a later one must not be committed first.
func (s copySource) copyToFile(ctx context.Context, dst *File, start int64, opts TransferOptions) error {
	flushed, chunkSize := start, dst.c.ChunkSize()
	_, err := s.copyInOrder(ctx, start, opts, func(p []byte, off int64) error {
		if off/chunkSize > flushed/chunkSize {
			if err := dst.Flush(ctx); err != nil {
				return err
			}
			flushed = off
		}
		_, err := dst.PlaceAt(ctx, p, off)
		return err
	})
	if err == nil {
		err = dst.Flush(ctx)
	}
	if err != nil && ctx.Err() == nil {
		// Write errors are reported late, so a piece may have been stored after one that failed.
		ctx, cancel := context.WithTimeout(ctx, cutBackTimeout)
		defer cancel()
		if cutErr := dst.Truncate(ctx, flushed); cutErr != nil {
			dst.c.opts.Logger.Warn("cannot truncate a failed copy", "inode", dst.Inode(), "error", cutErr)
		}
	}
	return err
}
