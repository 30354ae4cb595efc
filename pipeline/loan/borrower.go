package loan

import (
	"net"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

// keepIdle is how long a connection is kept for the next loan. It is well below answerTime.
const keepIdle = time.Second

// Borrower borrows with tokens, over connections that its owner authenticates. It reuses them,
// because a handshake costs more than reading a small file. It is safe for concurrent use.
type Borrower struct {
	connect func(address string) (*net.UnixConn, error)

	mu   sync.Mutex
	idle map[string]idleConn // by address
}

type idleConn struct {
	conn   *net.UnixConn
	expiry *time.Timer
}

// NewBorrower returns a Borrower. It needs no Close: unused connections end by themselves.
func NewBorrower(connect func(address string) (*net.UnixConn, error)) *Borrower {
	return &Borrower{connect: connect, idle: map[string]idleConn{}}
}

// Borrow is like the function of that name. The token is the one to read the chunk, or none.
func (b *Borrower) Borrow(address string, chunk uuid.UUID, version proto.Version, token proto.ChunkToken) (*Replica, error) {
	r := request{chunk: chunk, version: version, token: token}
	if conn := b.take(address, nil); conn != nil {
		if replica, answered, err := b.ask(address, conn, r); answered {
			return replica, err
		}
	}
	conn, err := b.connect(address)
	if err != nil {
		return nil, unreachable(chunk, err)
	}
	replica, _, err := b.ask(address, conn, r)
	return replica, err
}

// ask makes a request, and then keeps or closes conn.
func (b *Borrower) ask(address string, conn *net.UnixConn, r request) (_ *Replica, answered bool, _ error) {
	replica, answered, err := exchange(conn, r)
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, taken := b.idle[address]; taken || !answered {
		conn.Close()
		return replica, answered, err
	}
	b.idle[address] = idleConn{conn, time.AfterFunc(keepIdle, func() {
		if b.take(address, conn) != nil {
			conn.Close()
		}
	})}
	return replica, true, err
}

// take removes the idle connection to an address, unless only is set and is another.
func (b *Borrower) take(address string, only *net.UnixConn) *net.UnixConn {
	b.mu.Lock()
	defer b.mu.Unlock()
	idle, ok := b.idle[address]
	if !ok || only != nil && idle.conn != only {
		return nil
	}
	idle.expiry.Stop()
	delete(b.idle, address)
	return idle.conn
}
