package replica

import (
	"sync"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
)

// scratch is the working memory of one request. The goroutine that took it from the pool owns it
// and returns it (L12).
type scratch struct {
	block  [chunkfile.BlockSize]byte
	footer [chunkfile.FooterRewritten]byte
	old    []uint32
	new    []uint32
	raw    []byte
}

var scratchPool = sync.Pool{New: func() any { return new(scratch) }}

func getScratch() *scratch { return scratchPool.Get().(*scratch) }

func (s *scratch) release() { scratchPool.Put(s) }

// spanSize is the largest range of blocks that an unaligned read passes through a pooled buffer. A
// larger read does so only for the partial blocks at its ends.
const spanSize = 64 << 10

var spanPool = sync.Pool{New: func() any { return new([spanSize]byte) }}
