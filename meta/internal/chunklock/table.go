package chunklock

import (
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Table holds the locks of all chunks. The zero value is ready for use.
type Table = syncx.LockTable[proto.ChunkID]
