package lease

import (
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// Lease is the right to serve. A chunkserver stops serving when no master has answered for the time
// after which a master declares it dead. Its chunks may have new chains by then, and a client that
// can still reach it must neither read old data nor write to it (L8).
//
// The lease counts from when the answered request was sent, and the master counts from when it
// received it, so the lease ends here first. Times are those of package boottime, so a suspend
// counts.
type Lease struct {
	start time.Time    // an arbitrary origin
	until atomic.Int64 // nanoseconds since start; 0: no master has answered yet
}

// New returns a lease that is not valid yet.
func New() *Lease { return &Lease{start: boottime.Now()} }

// Renew extends the lease to period after sent, when a master has answered a request sent then.
func (l *Lease) Renew(sent time.Time, period time.Duration) {
	until := int64(sent.Sub(l.start) + period)
	for {
		old := l.until.Load()
		if until <= old || l.until.CompareAndSwap(old, until) {
			return
		}
	}
}

// Valid reports whether the chunkserver may serve now.
func (l *Lease) Valid() bool { return int64(boottime.Now().Sub(l.start)) < l.until.Load() }

// Check returns Unavailable if the lease is not valid.
func (l *Lease) Check(op string, chunk uuid.UUID) error {
	if l.Valid() {
		return nil
	}
	return proto.E(proto.Unavailable, op, chunk.String(), "this chunkserver has no valid lease; it refuses requests until the master responds")
}

// Guard returns a store that refuses requests while the lease is not valid.
func (l *Lease) Guard(s pipeline.Store) pipeline.Store { return &guardedStore{s, l} }

// guardedStore is the store as the data plane sees it.
type guardedStore struct {
	pipeline.Store
	lease *Lease
}

// Write implements pipeline.Store.
func (s *guardedStore) Write(chunk uuid.UUID, v proto.Version, at changes.Stamp, off uint64, data []byte, sums []uint32, create bool) error {
	if err := s.lease.Check("write", chunk); err != nil {
		return err
	}
	return s.Store.Write(chunk, v, at, off, data, sums, create)
}

// Zero implements pipeline.Store.
func (s *guardedStore) Zero(chunk uuid.UUID, v proto.Version, at changes.Stamp, off, n uint64, create bool) error {
	if err := s.lease.Check("zero", chunk); err != nil {
		return err
	}
	return s.Store.Zero(chunk, v, at, off, n, create)
}

// Read implements pipeline.Store. It checks the lease after reading the bytes.
func (s *guardedStore) Read(chunk uuid.UUID, v proto.Version, off uint64, dst []byte, sums []uint32) (n int, err error) {
	if n, err = s.Store.Read(chunk, v, off, dst, sums); err == nil {
		err = s.lease.Check("read", chunk)
	}
	return n, err
}

// Extent implements pipeline.Store.
func (s *guardedStore) Extent(chunk uuid.UUID, v proto.Version, off, n uint64) (start, end uint64, err error) {
	if start, end, err = s.Store.Extent(chunk, v, off, n); err == nil {
		err = s.lease.Check("extent", chunk)
	}
	return start, end, err
}

// Sums implements pipeline.Store.
func (s *guardedStore) Sums(chunk uuid.UUID, v proto.Version, off, n uint64, dst []uint32) (length uint64, sums []uint32, err error) {
	if length, sums, err = s.Store.Sums(chunk, v, off, n, dst); err == nil {
		err = s.lease.Check("sums", chunk)
	}
	return length, sums, err
}

// Sync implements pipeline.Store.
func (s *guardedStore) Sync(chunk uuid.UUID, v proto.Version) error {
	if err := s.lease.Check("sync", chunk); err != nil {
		return err
	}
	return s.Store.Sync(chunk, v)
}
