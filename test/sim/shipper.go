package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
)

// shipper keeps a log open that another client extends. It stands in for its mount's kernel, which ends
// copy_file_range(2) at the size that it was last given.
type shipper struct {
	*cluster
	reader   *mount
	log      *client.File // of the writer
	size     int64        // of the log
	expiries uint64       // of the reader's sessions, as far as its kernel has caught up

	mu     sync.Mutex
	kernel uint64 // its size
}

func (c *cluster) newShipper(writer *mount) (s *shipper, err error) {
	s = &shipper{cluster: c}
	if s.log, err = c.createFile(writer, 0); err != nil {
		return nil, err
	}
	if s.reader, err = c.visitor("shipper"); err != nil {
		return nil, err
	}
	s.reader.client.SetCaches(s)
	err = hooks.Mount(s.reader.client).Ping(context.Background())
	if err == nil {
		_, err = s.reader.client.GetAttr(context.Background(), s.log.Inode()) // so the open needs no RPC
	}
	if err == nil {
		_, err = s.reader.client.OpenInode(context.Background(), root, s.log.Inode(), unix.O_RDONLY)
	}
	if err != nil {
		return nil, errors.Join(err, s.reader.close())
	}
	return s, nil
}

// DropAttrs implements client.Caches.
func (*shipper) DropAttrs(proto.InodeID) bool { return false }

// DropPages implements client.Caches.
func (*shipper) DropPages(proto.InodeID) {}

// DropNames implements client.Caches.
func (*shipper) DropNames(proto.InodeID, []string) {}

// HasPages implements fstypes.SizeCache.
func (*shipper) HasPages(proto.InodeID) bool { return false }

// RaiseSize implements fstypes.SizeCache. For some sizes it takes a lease, as a mount with pages does.
func (s *shipper) RaiseSize(ctx context.Context, ino proto.InodeID, size, _ uint64) {
	if time.Sleep(time.Millisecond); size%4 == 0 {
		if attr, err := s.reader.client.GetAttr(ctx, ino); err == nil {
			size = attr.Size
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.kernel = max(s.kernel, size)
}

func (s *shipper) knowsSize() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.kernel >= uint64(s.size)
}

// step extends the log. The reader must then know its size, or learn it after an expiry.
func (s *shipper) step(random *rand.Rand) error {
	ctx, n := context.Background(), 1+random.Int64N(100)
	grow := func() error { return writeSynced(s.log, run{n, 1}, s.size) }
	if random.IntN(5) == 0 {
		grow = func() error { return errors.Join(s.log.Truncate(ctx, s.size+n), s.log.Sync(ctx)) }
	}
	if err := s.withSpace(grow); err != nil {
		return err
	}
	s.size += n
	if s.history.count("sizes pushed to a reader"); s.knowsSize() {
		return nil
	}
	for end := time.Now().Add(healTime); time.Now().Before(end); time.Sleep(time.Second) {
		if expiries := s.reader.client.Stats().SessionsExpired; expiries > s.expiries && s.knowsSize() {
			s.expiries = expiries
			return nil
		}
	}
	return fmt.Errorf("a sync at %d bytes has returned before the reader's kernel knew that size", s.size)
}
