package client

import (
	"bytes"
	"context"
	"io"
	"time"

	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/pipeline"
)

// cutBackTimeout bounds the attempt to cut a failed copy back to its intact prefix.
const cutBackTimeout = 5 * time.Second

// copySource is what a transfer reads.
type copySource struct {
	size   int64 // expected; the copy ends where readAt does, as files of /proc need
	readAt func(ctx context.Context, p []byte, off int64) (int, error)

	sparse bool // blocks of zeros become holes
	// seekData, unless nil, returns the first offset from off on that may hold data, or else size.
	seekData func(ctx context.Context, off int64) int64
}

// skipHoles advances off by the whole pieces that need no read.
func (s copySource) skipHoles(ctx context.Context, off int64) int64 {
	if s.seekData == nil || s.size-off < PieceSize {
		return off
	}
	return off + max(s.seekData(ctx, off)-off, 0)/PieceSize*PieceSize
}

// The smallest holes worth making: each splits a write.
const (
	localHole  = 4 << 10
	remoteHole = 64 << 10
)

var zeroBlock [remoteHole]byte

// writeData writes p except for its blocks of zeros.
func writeData(p []byte, off int64, block int, write func(p []byte, off int64) error) error {
	start := 0
	for at := 0; start < len(p); at += block {
		at, end := min(at, len(p)), min(at+block, len(p))
		if !bytes.Equal(p[at:end], zeroBlock[:end-at]) {
			continue
		}
		if start < at {
			if err := write(p[start:at], off+int64(start)); err != nil {
				return err
			}
		}
		start = end
	}
	return nil
}

// pieceRead is the read of one piece. Its other fields are valid when done is closed.
type pieceRead struct {
	done chan struct{}
	off  int64
	mem  *pipeline.Buffer
	n    int
	err  error
}

func (s copySource) startRead(ctx context.Context, off int64) *pieceRead {
	r := &pieceRead{done: make(chan struct{}), off: off, mem: pipeline.GetBuffer(PieceSize)}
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
			next = s.skipHoles(ctx, next)
			reads = append(reads, s.startRead(ctx, next))
		}
		r := reads[0]
		<-r.done
		if r.err != nil && r.err != io.EOF {
			return off, r.err
		}
		if off = r.off; r.n > 0 {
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
	written := start
	temporary := parts.Of(&opts.hiddenFiles).To != nil // it gets its name only when it is whole
	write := func(p []byte, off int64) error {
		if off/chunkSize > flushed/chunkSize && !temporary {
			if err := dst.Flush(ctx); err != nil {
				return err
			}
			flushed = off
		}
		written = off + int64(len(p))
		_, err := dst.PlaceAt(ctx, p, off)
		return err
	}
	end, err := s.copyInOrder(ctx, start, opts, func(p []byte, off int64) error {
		if s.sparse {
			return writeData(p, off, remoteHole, write)
		}
		return write(p, off)
	})
	if err == nil && temporary && written > start {
		err = dst.Sync(ctx) // one commit then also reports the sync that a rename needs
	} else if err == nil {
		err = dst.Flush(ctx)
	}
	if err == nil && end > written { // the source ends with a hole
		err = dst.Truncate(ctx, end)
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
