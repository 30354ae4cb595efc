package session

import (
	"sync/atomic"

	"github.com/distrifs/distrifs/proto/pb"
)

// Traffic counts the file data that the client has moved since its last keepalive. The master shows
// it to operators, so it does not matter that a lost keepalive loses a count.
type Traffic struct{ Read, Written atomic.Uint64 }

func (t *Traffic) keepAlive(goodbye bool) *pb.KeepAlive {
	return &pb.KeepAlive{Goodbye: goodbye, ReadBytes: t.Read.Swap(0), WrittenBytes: t.Written.Swap(0)}
}
