package identity

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"path/filepath"
	"sync"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// The file "position" in each data directory holds the newest log position that a master has
// announced. A master whose log lacks it was started from a stale directory. It is a wordfile of
// three words: the first 8 bytes of the cluster id, the epoch and the index.
//
// The file lies within one sector and is overwritten in place, so it needs no free space. If it
// is old or unreadable, this directory is a weaker witness but never a false one.
const (
	positionMagic = "DFSLPOS1"
	positionWidth = 3

	positionSyncDelay = time.Second
)

type logPosition struct{ epoch, index uint64 }

func (p logPosition) encode(cluster proto.ClusterID) []byte {
	return disk.EncodeWords(positionMagic, datadir.ClusterWord(cluster), p.epoch, p.index)
}

// positionTracker holds the newest known position. The zero value is ready for use.
type positionTracker struct {
	mu      sync.Mutex // a leaf
	newest  logPosition
	changed chan struct{} // closed when newest advances; nil: there is no waiter
}

func (t *positionTracker) advance(epoch, index uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if cmp.Or(cmp.Compare(epoch, t.newest.epoch), cmp.Compare(index, t.newest.index)) <= 0 {
		return
	}
	t.newest = logPosition{epoch, index}
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}

func (t *positionTracker) watch() (logPosition, <-chan struct{}) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	return t.newest, t.changed
}

// LoadPosition adopts the position in a data directory, unless a newer one is known. It returns the
// directory's own log index, or 0.
func (s *Identity) LoadPosition(d *datadir.Dir) (index uint64) {
	m := s.membership.Load()
	if m == nil {
		return 0
	}
	var records [][]uint64
	data, err := disk.ReadFile(d.FS(), filepath.Join(d.Path(), datadir.PositionName), disk.WordFileSize(positionMagic, positionWidth))
	if err == nil {
		records, err = disk.DecodeWords(positionMagic, positionWidth, data)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.Log().Warn("ignoring the unreadable log position", "error", err)
	}
	if len(records) != 1 || records[0][0] != datadir.ClusterWord(m.Cluster) {
		return 0
	}
	s.position.advance(records[0][1], records[0][2])
	return records[0][2]
}

// PersistPosition keeps one directory's file current until ctx ends. A position is written at
// once, which survives a killed process, and synced after a delay, which spares the disk.
func (s *Identity) PersistPosition(ctx context.Context, d *datadir.Dir) {
	var written, synced logPosition
	var syncDue <-chan time.Time
	var durably, failing bool
	for {
		stopping := ctx.Err() != nil
		durably = durably || stopping
		p, changed := s.position.watch()
		if (p != written || durably && p != synced) && d.Writable() == nil {
			err := d.Overwrite(datadir.PositionName, p.encode(s.membership.Load().Cluster), durably, synced == logPosition{})
			if err != nil && !failing {
				d.Log().Warn("cannot store the master's log position", "error", err)
			}
			if written, failing = p, err != nil; durably && !failing {
				synced = p
			}
		}
		if stopping {
			return
		}
		if syncDue == nil && p != synced {
			syncDue = time.After(positionSyncDelay)
		}
		select {
		case <-changed:
			durably = false
		case <-syncDue:
			syncDue, durably = nil, true
		case <-ctx.Done():
		}
	}
}

// LogPosition returns the newest log position that a master has announced.
func (s *Identity) LogPosition() *pb.LogPosition {
	p, _ := s.position.watch()
	return &pb.LogPosition{Epoch: p.epoch, Index: p.index}
}

// AdvancePosition records a log position that a master has announced, unless a newer one is known.
func (s *Identity) AdvancePosition(p *pb.LogPosition) { s.position.advance(p.GetEpoch(), p.GetIndex()) }
