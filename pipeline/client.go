package pipeline

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/lazyctx"
	"github.com/distrifs/distrifs/proto"
)

// Hop is one replica of a chain: which node, and where its data plane listens.
type Hop struct {
	Node    proto.NodeID
	Address string // host:port, 1 to 255 bytes
}

// WriteRequest is one write down a chain. With Data it writes bytes, without it
// makes Zero bytes (which may be 0) read as zero.
type WriteRequest struct {
	Chunk   uuid.UUID
	Version proto.Version
	Offset  uint64   // in the chunk, bytes
	Data    []byte   // at most MaxPayload; not to be changed until the request is done
	Sums    []uint32 // of the first pieces of Data, as far as they are known (AppendSums)
	Zero    uint64   // bytes, if Data is empty
	Create  bool     // make the replica where it is absent
	Sync    bool     // every replica syncs before it acknowledges
	Chain   []Hop    // head first; 1 to MaxChain

	Token proto.ChunkToken // to write down Chain; none in an open cluster
	Fence proto.Fence      // of the location
}

// ReadRequest says what to read, and from which replica.
type ReadRequest struct {
	Chunk   uuid.UUID
	Version proto.Version
	Offset  uint64 // in the chunk, bytes
	From    Hop
	Sums    []uint32 // not nil: gets the CRC-32C of each of the pieces read, and has room for them; for at most MaxPayload

	// More gets the bytes that follow those for the first buffer, in order. Each buffer but the last
	// must end at a block boundary of the chunk, and together they hold at most MaxPayload.
	More [][]byte

	Token proto.ChunkToken // to read; none in an open cluster
}

// size returns the number of bytes that r reads when dst is its first buffer.
func (r *ReadRequest) size(dst []byte) (n int, aligned bool) {
	n, aligned = len(dst), true
	for _, p := range r.More {
		aligned = aligned && n > 0 && (r.Offset+uint64(n))%proto.BlockSize == 0
		n += len(p)
	}
	return n, aligned
}

// ClientOptions tune a Client; zero values mean the defaults.
type ClientOptions struct {
	Dial            func(ctx context.Context, address string) (net.Conn, error) // default: TCP
	DialTimeout     time.Duration                                               // default 2 s
	ProgressTimeout time.Duration                                               // a peer that owes answers and is silent for so long has failed; default 1.5 s
	RequestTimeout  time.Duration                                               // an unanswered request fails its connection after so long, a quarter more for each hop behind; default 30 s
	IdleTimeout     time.Duration                                               // an unused connection is closed; default 60 s
	Window          int64                                                       // bytes in flight on a connection, 4 KiB a request added; at least 2 MiB; default 8 MiB
	Logger          *slog.Logger                                                // default: none

	// Outdated, if set, returns a channel that is closed when the connections made so far should be
	// replaced. That fails no request.
	Outdated func() <-chan struct{}
}

func (o ClientOptions) withDefaults() ClientOptions {
	if o.Dial == nil {
		o.Dial = dial.TCP
	}
	setDefault(&o.DialTimeout, 2*time.Second)
	setDefault(&o.ProgressTimeout, 1500*time.Millisecond)
	setDefault(&o.RequestTimeout, 30*time.Second)
	setDefault(&o.IdleTimeout, 60*time.Second)
	setDefault(&o.Window, 8<<20)
	o.Window = max(o.Window, 2*MaxPayload)
	if o.Outdated == nil {
		o.Outdated = func() <-chan struct{} { return nil }
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	return o
}

func setDefault[T comparable](value *T, fallback T) {
	var zero T
	if *value == zero {
		*value = fallback
	}
}

// The connections to one server. Writes with k hops behind the receiver have
// lane k, of their own: see "No deadlock" in the package's documentation.
// Small reads do not queue behind bulk.
const (
	laneSmallRead = MaxChain + iota
	laneBackground
	laneBulkRead
	laneCount
)

// smallRead is the largest read for laneSmallRead, bytes.
const smallRead = 64 << 10

// maxPeers bounds the servers that one client is connected to.
const maxPeers = 4096

type peer struct{ lanes [laneCount]*clientConn }

// Client sends requests to chunkservers over connections that it keeps and shares.
// All methods may be called concurrently.
type Client struct {
	options  ClientOptions
	stop     chan struct{} // ends watch
	wake     chan struct{} // ends its rest
	resting  atomic.Bool
	calls    sync.Pool
	retiring atomic.Int64 // connections; see retire.go

	mu     sync.Mutex
	peers  map[string]*peer // by address
	closed bool
}

// NewClient starts a client; Close ends it.
func NewClient(options ClientOptions) *Client {
	c := &Client{options: options.withDefaults(), stop: make(chan struct{}), wake: make(chan struct{}, 1), peers: map[string]*peer{}}
	go c.watch(c.options.Outdated())
	return c
}

// Close fails what is in flight with Unavailable or ChainBroken, and closes all
// connections. Requests that come later fail likewise.
func (c *Client) Close() {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return
	}
	c.closed = true
	close(c.stop)
	c.mu.Unlock()
	conns := c.connections()
	for _, cc := range conns {
		cc.fail(errClosed)
	}
	for _, cc := range conns {
		<-cc.gone
	}
}

// connections lists all that there are.
func (c *Client) connections() (conns []*clientConn) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, p := range c.peers {
		for _, cc := range p.lanes {
			if cc != nil {
				conns = append(conns, cc)
			}
		}
	}
	return conns
}

// connection finds or makes the connection to address in lane. It may be broken.
func (c *Client) connection(address []byte, lane int) (*clientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.peers[string(address)]
	if p != nil && p.lanes[lane] != nil && !p.lanes[lane].replaceable() {
		return p.lanes[lane], nil
	}
	if c.closed {
		return nil, errClosed
	}
	if p == nil {
		if len(c.peers) >= maxPeers {
			return nil, proto.E(proto.Unavailable, "", "", "too many server connections")
		}
		p = &peer{}
		c.peers[string(address)] = p
	}
	p.lanes[lane] = c.newConn(string(address))
	return p.lanes[lane], nil
}

// send queues call on its lane's connection and flushes. With a window it waits for
// room in it, until ctx ends.
func (c *Client) send(ctx context.Context, call *call, h *header, lane int) error {
	cc, err := c.queue(ctx, call, h, lane)
	if err == nil {
		cc.out.flush()
	}
	return err
}

// queue is send without the flush, which must follow. What was queued before is flushed
// when there is no room in the window.
func (c *Client) queue(ctx context.Context, call *call, h *header, lane int) (*clientConn, error) {
	if h.kind.onlyReads() {
		lane = readLane(ctx, lane)
	}
	for {
		cc, err := c.connection([]byte(call.hop.Address), lane)
		if err != nil {
			return nil, err
		}
		if cc.retiring.Load() {
			if err := cc.awaitGone(ctx); err != nil {
				return nil, err
			}
			continue
		}
		call.cost = int64(requestCost + len(call.data) + call.want)
		if !cc.window.TryAcquire(call.cost) {
			cc.out.flush()
			if err := cc.window.Acquire(ctx, call.cost); err != nil {
				return nil, err
			}
		}
		h.markBackground(ctx)
		err = cc.enqueue(call, h)
		if err == nil {
			return cc, nil
		}
		cc.window.Release(call.cost)
		if err != errIdle {
			return nil, err
		}
		<-cc.gone // it had no calls: at once
	}
}

// StartWrite sends w down its chain and returns; done is called exactly once, from
// another goroutine, with nil when every replica has the bytes. Requests of one
// chunk to one head go out in the order of the calls. It blocks no longer than the
// send window is full. done must not block, and must not call StartWrite.
func (c *Client) StartWrite(w *WriteRequest, done func(error)) {
	if err := c.startWrite(context.Background(), w, done, nil); err != nil {
		go done(err)
	}
}

// Write is StartWrite and the wait for its end. When ctx ends first, it returns as
// soon as w.Data is not needed any more; the write may then be done or not.
func (c *Client) Write(ctx context.Context, w *WriteRequest) error {
	var call *call
	if err := c.startWrite(ctx, w, nil, &call); err != nil {
		return err
	}
	_, err := call.await(ctx)
	return err
}

// startWrite starts w; if it returns nil, done will be called or *waiter await the end.
func (c *Client) startWrite(ctx context.Context, w *WriteRequest, done func(error), waiter **call) error {
	h := header{kind: kindWrite, chunk: w.Chunk, version: w.Version, offset: w.Offset, length: uint64(len(w.Data))}
	if len(w.Data) == 0 {
		h.kind, h.length = kindZero, w.Zero
	}
	if len(w.Data) > MaxPayload || h.offset > maxLength || h.length > maxLength-h.offset {
		return proto.E(proto.Invalid, h.kind.String(), fmt.Sprintf("chunk %s", w.Chunk),
			fmt.Sprintf("%d bytes at offset %d: the limits are %d per frame and %d per chunk", h.length, w.Offset, MaxPayload, uint64(maxLength)))
	}
	if w.Create {
		h.flags |= flagCreate
	}
	if w.Sync {
		h.flags |= flagSync
	}
	return c.startChain(ctx, &h, w, done, waiter)
}

// Sync makes every replica of the chain put the chunk on stable storage: all that
// was acknowledged before the call.
//
// The token is one to sync or write down the chain. One to write covers the location's fence number,
// but a sync is not refused for a low one.
func (c *Client) Sync(ctx context.Context, chunk uuid.UUID, version proto.Version, chain []Hop, token proto.ChunkToken, fence proto.Fence) error {
	var call *call
	h := header{kind: kindSync, chunk: chunk, version: version}
	if err := c.startChain(ctx, &h, &WriteRequest{Chain: chain, Token: token, Fence: fence}, nil, &call); err != nil {
		return err
	}
	_, err := call.await(ctx)
	return err
}

// startChain sends a request that goes down the chain of w, with its data.
func (c *Client) startChain(ctx context.Context, h *header, w *WriteRequest, done func(error), waiter **call) error {
	chain := w.Chain
	if err := checkChain(chain); err != nil {
		return err
	}
	call := c.newCall(h)
	call.hop, call.behind, call.data, call.done = chain[0], len(chain)-1, w.Data, done
	h.node, h.hops, h.fence = chain[0].Node, len(chain)-1, w.Fence
	call.begin(h, w.Token)
	for _, hop := range chain[1:] {
		call.head = appendHop(call.head, hop)
	}
	call.head = appendSums(call.head, h.offset, w.Data, w.Sums...)
	if waiter != nil {
		*waiter = call
	}
	return call.started(c.send(ctx, call, h, call.behind))
}

func checkChain(chain []Hop) error {
	if len(chain) == 0 || len(chain) > MaxChain {
		return proto.E(proto.Invalid, "use chain", "", fmt.Sprintf("it has %d hops; expected 1 to %d", len(chain), MaxChain))
	}
	for _, hop := range chain {
		if len(hop.Address) == 0 || len(hop.Address) > maxAddress {
			return proto.E(proto.Invalid, "use chain", "", fmt.Sprintf("node %d has the invalid address %q", hop.Node, hop.Address))
		}
	}
	return nil
}

// Read fills dst with verified bytes (G5). n < len(dst): the replica ends there.
// When ctx ends it returns at once.
func (c *Client) Read(ctx context.Context, r ReadRequest, dst []byte) (n int, err error) {
	if err := checkChain([]Hop{r.From}); err != nil {
		return 0, err
	}
	size, aligned := r.size(dst)
	if r.Offset > maxLength || uint64(size) > maxLength-r.Offset {
		return 0, proto.E(proto.Invalid, "read", fmt.Sprintf("chunk %s", r.Chunk), "offset exceeds the maximum chunk size")
	}
	switch {
	case size == 0:
		return 0, nil
	case !aligned || len(r.More) > 0 && size > MaxPayload:
		return 0, proto.E(proto.Invalid, "read", fmt.Sprintf("chunk %s", r.Chunk), "several buffers must meet at block boundaries and fit one frame")
	case r.Sums != nil && (size > MaxPayload || len(r.Sums) < Pieces(r.Offset, size)):
		return 0, proto.E(proto.Invalid, "read", fmt.Sprintf("chunk %s", r.Chunk), fmt.Sprintf("buffer for %d checksums does not fit a read of %d bytes", len(r.Sums), size))
	case len(dst) > MaxPayload:
		return c.readParts(ctx, r, dst)
	}
	return c.readOne(ctx, r, dst)
}

func (c *Client) readOne(ctx context.Context, r ReadRequest, dst []byte) (int, error) {
	call, h := c.newRead(&r, dst)
	lane := laneSmallRead
	if call.want > smallRead {
		lane = laneBulkRead
	}
	if err := call.started(c.send(ctx, call, &h, lane)); err != nil {
		return 0, err
	}
	return call.await(ctx)
}

func (c *Client) newRead(r *ReadRequest, dst []byte) (*call, header) {
	size, _ := r.size(dst)
	h := header{kind: kindRead, chunk: r.Chunk, version: r.Version, offset: r.Offset, length: uint64(size), node: r.From.Node}
	call := c.newCall(&h)
	call.hop, call.dst, call.more, call.sums, call.want = r.From, dst, r.More, r.Sums, size
	call.begin(&h, r.Token)
	return call, h
}

// ReadEach reads from many chunks of one server, with requests that go out together. Of each
// request, done is called exactly once with its place in the list, from another goroutine or
// before ReadEach returns: n and err are those of Read, but nothing ends with ctx that was
// sent. into has at least 1 and at most MaxPayload bytes for each. done must not block. ReadEach blocks no longer than the
// send window is full and ctx lasts.
func (c *Client) ReadEach(ctx context.Context, list []ReadRequest, into [][]byte, done func(k, n int, err error)) {
	var last *clientConn
	for k := range list {
		if err := checkChain([]Hop{list[k].From}); err != nil {
			done(k, 0, err)
			continue
		}
		if len(list[k].More) > 0 {
			done(k, 0, proto.E(proto.Invalid, "read", fmt.Sprintf("chunk %s", list[k].Chunk), "a batch takes one buffer for each request"))
			continue
		}
		call, h := c.newRead(&list[k], into[k])
		call.done = func(err error) { done(k, call.n, err) }
		cc, err := c.queue(ctx, call, &h, laneBulkRead)
		if err := call.started(err); err != nil {
			done(k, 0, err)
			continue
		}
		if last != nil && cc != last {
			last.out.flush()
		}
		last = cc
	}
	if last != nil {
		last.out.flush()
	}
}

// readParts splits a read over the size of a frame.
func (c *Client) readParts(ctx context.Context, r ReadRequest, dst []byte) (int, error) {
	counts := make([]int, (len(dst)+MaxPayload-1)/MaxPayload)
	group, ctx := errgroup.WithContext(ctx)
	group.SetLimit(4)
	for i := range counts {
		part := r
		part.Offset += uint64(i) * MaxPayload
		into := dst[i*MaxPayload : min(len(dst), (i+1)*MaxPayload)]
		group.Go(func() (err error) {
			counts[i], err = c.readOne(ctx, part, into)
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return 0, err
	}
	n := 0
	for _, count := range counts {
		n += count
		if count < MaxPayload {
			break
		}
	}
	return n, nil
}

// started makes the error of a call that could not be sent, and frees it.
func (c *call) started(err error) error {
	if err == nil {
		return nil
	}
	switch err {
	case context.Canceled, context.DeadlineExceeded:
		err = c.ended(err)
	default:
		err = c.failure(err)
	}
	c.recycle()
	return err
}

// ended is the error of a call whose context ended.
func (c *call) ended(err error) error {
	return &proto.Error{Kind: proto.KindOf(err), Op: c.kind.String(), Subject: "chunk " + c.chunk.String(), Err: err}
}

// await waits for the end of c, or of ctx.
func (c *call) await(ctx context.Context) (int, error) {
	if !c.awaitCalmly(ctx) {
		select {
		case <-c.wait:
		case <-ctx.Done():
			err, wait := c.ended(ctx.Err()), c.wait // c may be another's after giveUp
			if c.conn.giveUp(c) {
				return 0, err
			}
			if over := <-wait; !over {
				return 0, err
			}
			if c.err == errCallOver {
				c.err = err
			}
		}
	}
	n, err := c.n, c.err
	c.recycle()
	return n, err
}

// awaitCalmly waits for the end of c as long as ctx cannot have ended.
func (c *call) awaitCalmly(ctx context.Context) (over bool) {
	select {
	case <-c.wait:
		return true
	default:
	}
	calm, ok := ctx.(lazyctx.Hinter)
	if !ok {
		return false
	}
	var expired <-chan time.Time
	if deadline, ok := ctx.Deadline(); ok {
		expired = c.alarm(deadline)
		defer c.timer.Stop()
	}
	select {
	case <-c.wait:
		return true
	case <-calm.Hint():
	case <-expired:
	}
	return false
}

// alarm is the channel of c's own timer.
func (c *call) alarm(at time.Time) <-chan time.Time {
	if c.timer == nil {
		c.timer = time.NewTimer(time.Until(at))
	} else {
		c.timer.Reset(time.Until(at))
	}
	return c.timer.C
}
