package transport

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/hanwen/go-fuse/v2/fuse"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/watchdog"
)

// Device is the connection to the kernel. It reads requests with a pool of readers, and sends
// notifications.
type Device struct {
	fd       int
	file     *os.File // owns fd, which is in Go's poller
	conn     syscall.RawConn
	protocol *fuse.ProtocolServer
	log      *slog.Logger
	metrics  *instruments
	observer Observer // may be nil
	judge    Judge    // may be nil
	sentinel Sentinel // may be nil
	arrivals arrivals
	watchdog *watchdog.Watchdog
	gate     gate
	budget   budget
	emulated *emulation // nil outside tests

	// For a successor; see succession.go. The tables may be nil.
	requests, notifiers *succession.Table
	inherited           []*reader
	retrievals          sync.Map    // the number of a NOTIFY_REPLY to the channel for its data
	mapped              atomic.Bool // there has been a write-back
	retrieving          sync.WaitGroup

	readers sync.WaitGroup
	ended   chan struct{} // closed when the kernel ends the connection

	mu      sync.Mutex
	active  []*reader // will read another request after the current one
	poller  *reader   // the active reader that waits in Go's poller, or nil
	blocked []*reader // in a handler that waits
	parked  []*reader
	closed  bool

	sweepArmed bool // see stalls.go
}

const (
	// MaxWrite is the largest READ or WRITE in bytes.
	MaxWrite = client.PieceSize
	// Congested is the number of background requests at which the kernel skips optional ones.
	Congested = 96

	maxActive     = 16
	maxParked     = 16
	largeTransfer = 1 << 16 // bytes of a request that justify another reader
	backlog       = 3       // consecutive queued requests that do
)

// New takes over the descriptor of a mount. registry may be nil.
func New(fd int, fs fuse.RawFileSystem, opts *fuse.MountOptions, registry prometheus.Registerer, log *slog.Logger) (*Device, error) {
	if err := unix.SetNonblock(fd, true); err != nil {
		return nil, errors.Join(err, unix.Close(fd))
	}
	d := &Device{
		fd: fd, file: os.NewFile(uintptr(fd), "/dev/fuse"), protocol: fuse.NewProtocolServer(fs, opts), log: log,
		ended: make(chan struct{}), watchdog: watchdog.New(), metrics: newInstruments(registry),
	}
	var err error
	if d.emulated, err = emulate(os.Getenv(emulationVariable)); err == nil {
		d.conn, err = d.file.SyscallConn()
	}
	if err != nil {
		return nil, errors.Join(err, d.file.Close())
	}
	return d, nil
}

// Init replies to the INIT request and returns what the kernel offers.
func (d *Device) Init() (Features, error) {
	r := newReader(d, 0)
	defer r.discard()
	d.poller = r
	if _, err := r.wait(); err != nil {
		return Features{}, err
	}
	d.poller = nil
	defer d.gate.leave()
	r.request = d.emulated.offer(r.request)
	r.parts[0] = r.request
	offered, err := parseInit(r.request)
	if err == nil {
		offered.Request, offered.Reply = slices.Clone(r.request), slices.Clone(r.reply())
		d.arrivals.add(step)
	}
	return offered, err
}

// Serve handles requests until the mount is gone and all handlers have returned.
func (d *Device) Serve() {
	d.mu.Lock()
	d.repeatInherited()
	d.activate()
	d.mu.Unlock()
	go d.watchdog.Run(d.ended, d.replaceStuck)
	d.readers.Wait()
	<-d.ended
	if err := d.file.Close(); err != nil {
		d.log.Error("cannot close the FUSE device", "error", err)
	}
}

// activate adds an active reader. d.mu is held.
func (d *Device) activate() {
	if d.closed || len(d.active) >= maxActive {
		return
	}
	var r *reader
	if last := len(d.parked) - 1; last >= 0 {
		r, d.parked = d.parked[last], d.parked[:last]
		r.wake <- struct{}{}
	} else {
		r = newReader(d, 0)
		d.readers.Go(r.run)
	}
	r.skips = max(r.skips, 1) // callers are waiting, so spinning would find nothing
	d.active = append(d.active, r)
}

// dispatch records the request that a reader is about to handle, and activates another reader if
// requests would queue meanwhile. inRow counts the requests that it has read without waiting.
func (d *Device) dispatch(r *reader, inRow int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.poller == r {
		d.poller = nil
	}
	r.number, r.writesBack = r.request.number(), r.request.writesBack()
	switch dataSize := r.request.dataSize(); {
	case d.poller != nil:
	case dataSize >= largeTransfer, dataSize > 0 && inRow > 0, inRow >= backlog && len(d.active) < runtime.GOMAXPROCS(0):
		d.activate()
	}
}

// WillBlock reports that the handler of a request is about to wait, so that another reader takes
// over. Work that serves no request passes 0, which is also the number of an idle reader.
func (d *Device) WillBlock(number uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i := slices.IndexFunc(d.active, func(r *reader) bool { return r.number == number })
	if i >= 0 && number != 0 {
		d.markBlocked(d.active[i])
	}
}

// readerOf returns the reader that handles a request, or nil. d.mu is held.
func (d *Device) readerOf(number uint64) *reader {
	for _, readers := range [2][]*reader{d.active, d.blocked} {
		for _, r := range slices.Backward(readers) { // most questions are about recent requests
			if r.number == number && number != 0 { // an idle reader has 0
				return r
			}
		}
	}
	return nil
}

// InFlight reports whether the reply to a request that was read has yet to be sent.
func (d *Device) InFlight(number uint64) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.readerOf(number) != nil
}

// TakeBuffer passes the buffer with a WRITE's data to its handler. It returns nil for a small
// WRITE.
func (d *Device) TakeBuffer(number uint64) (piece *client.Piece) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.readerOf(number); r != nil && r.in != nil && len(r.parts[1]) > 0 {
		piece, r.in = r.in, nil
		piece.Bytes = r.parts[1]
	}
	return piece
}

// markBlocked replaces an active reader whose handler waits. d.mu is held.
func (d *Device) markBlocked(r *reader) {
	d.active = slices.DeleteFunc(d.active, func(other *reader) bool { return other == r })
	d.blocked = append(d.blocked, r)
	if r.isBlocked = true; r.number != 0 {
		r.track()
	}
	if d.armSweep(); d.closed {
		go d.interrupt(r.number)
	}
	if len(r.parts[1]) == 0 { // the buffer holds no part of the request
		r.release()
	}
	if r.number != 0 && r.request.header().IsLockWait() { // it may last for ever, and its reply is small
		r.large = nil
	}
	if len(d.active) == 0 {
		d.activate()
	}
}

// replaceStuck replaces the readers that are still at the same request as at its last call: their
// handlers wait for a mutex or a disk. It reports whether any request is being handled.
func (d *Device) replaceStuck() (busy bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range slices.Clone(d.active) {
		if busy = busy || r.number != 0; r.number != 0 && r.number == r.watched {
			d.markBlocked(r)
		}
		r.watched = r.number
	}
	return busy
}

// next is what a reader does next.
type next int

const (
	keepServing next = iota
	park             // until it is activated
	exit
)

// idle decides what a reader does after it found no request.
func (d *Device) idle(r *reader) next {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.active) == 1 && !d.closed {
		return keepServing // the last active reader stays
	}
	d.active = slices.DeleteFunc(d.active, func(other *reader) bool { return other == r })
	return d.deactivate(r)
}

// replied decides what a reader does after its reply.
func (d *Device) replied(r *reader) next {
	d.arrivals.add(r.number)
	d.mu.Lock()
	defer d.mu.Unlock()
	if r.number = 0; r.tracked.Load() != nil {
		r.tracked.Store(nil)
	}
	if !r.isBlocked {
		return keepServing
	}
	d.blocked = slices.DeleteFunc(d.blocked, func(other *reader) bool { return other == r })
	r.isBlocked = false
	return d.deactivate(r)
}

// deactivate needs d.mu.
func (d *Device) deactivate(r *reader) next {
	r.release()
	if d.closed || r.repeats || len(d.parked) >= maxParked {
		return exit
	}
	d.parked = append(d.parked, r)
	return park
}

// end is called by each reader that finds the connection closed. It interrupts all handlers.
func (d *Device) end() {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return
	}
	d.closed = true
	close(d.ended)
	d.parked = nil // they wait on d.ended too
	for _, r := range slices.Concat(d.active, d.blocked) {
		if r.number != 0 {
			go d.interrupt(r.number)
		}
	}
}

// interrupt fakes an INTERRUPT request, on which go-fuse closes the channel that it gave the
// handler.
func (d *Device) interrupt(number uint64) {
	m := bytesOf(fuse.InterruptIn{InHeader: fuse.InHeader{Length: headerEnd + 8, Opcode: opInterrupt, Unique: number | 1}, Unique: number})
	d.protocol.HandleRequest([][]byte{m}, [][]byte{make([]byte, smallReply)})
}

// Close releases a device that is not serving.
func (d *Device) Close() error { return d.file.Close() }

// Arrived records that a request has reached its handler. A reply records that too.
func (d *Device) Arrived(number uint64) { d.arrivals.add(number) }

// AwaitEarlier waits until all requests that the kernel sent before this one have arrived.
func (d *Device) AwaitEarlier(ctx context.Context, number uint64) { d.arrivals.await(ctx, number) }
