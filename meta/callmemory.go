package meta

import (
	"context"
	"slices"
	"sync"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
)

// A call keeps its request while it waits for a recall or the log. A client has few calls at once and
// the connections are bounded, so small requests need no count. Those include the ones that let a client
// answer a recall, which others may be waiting for.

const (
	smallRequest = 16 << 10 // bytes; about what a call's goroutine takes anyway

	memoryPerConnection = 512 << 10 // a client takes about 300 KB
	minConnections      = 256
)

var errCallMemory = proto.E(proto.Unavailable, "", "", "the master has no memory for more large requests at once")

// callMemory counts the bytes of clients' large requests in progress.
type callMemory struct {
	mu    sync.Mutex // also guards gatedConn.held
	total int64
}

// take gives a connection at most as much as is left free. Its first request may have any size.
func (c *callMemory) take(conn *gatedConn, bytes, limit int64) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	ok := conn.held == 0 && c.total < limit || conn.held+bytes <= limit-c.total-bytes
	if ok {
		conn.held, c.total = conn.held+bytes, c.total+bytes
	}
	return ok
}

func (c *callMemory) release(conn *gatedConn, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	conn.held, c.total = conn.held-bytes, c.total-bytes
}

// holdRequest counts a request until release is called. Its client repeats one that is refused.
func (m *Master) holdRequest(ctx context.Context, method string, req any) (release func(), err error) {
	bytes := int64(protobuf.Size(req.(protobuf.Message)))
	if bytes <= smallRequest || m.cfg.Memory <= 0 || !slices.Equal(rpcs[method].roles, fileRoles) {
		return func() {}, nil
	}
	conn := connOf(ctx)
	if !m.requests.take(conn, bytes, m.cfg.Memory/32) { // it is in memory both encoded and decoded
		return nil, errCallMemory
	}
	return func() { m.requests.release(conn, bytes) }, nil
}
