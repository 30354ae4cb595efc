package fusefs

import (
	"context"
	"sync/atomic"

	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

const noHolesSlots = 1 << 14

// noHolesTable remembers files in which SEEK_HOLE has found only the end. grep asks that of every
// large file, which would otherwise cost a round trip even if all its pages are cached. The table
// never reports a hole, so an outdated record cannot hide data.
type noHolesTable [noHolesSlots]atomic.Pointer[noHolesRecord]

type noHolesRecord struct {
	file fileVersion
	from int64
}

type fileVersion struct {
	ino          proto.InodeID
	change, size uint64 // buffered writes raise only the size
}

// seek finds the next data or the next hole.
func (s *fileSystem) seek(ctx context.Context, f backend.File, off int64, data bool) (int64, error) {
	find := f.SeekHole
	if data {
		find = f.SeekData
	}
	if s.backend.CacheTTL() != 0 { // without leases, current attributes cost a round trip too
		return find(ctx, off)
	}
	attr, err := s.backend.GetAttr(ctx, f.Attr().Inode)
	if err != nil {
		return 0, err
	}
	version, size := fileVersion{attr.Inode, attr.Change, attr.Size}, int64(attr.Size)
	slot := &s.noHoles[attr.Inode.Slot()%noHolesSlots]
	if known := slot.Load(); known != nil && known.file == version && known.from <= off && off < size {
		if data {
			return off, nil
		}
		return size, nil
	}
	at, err := find(ctx, off)
	if err == nil && !data && at == size {
		slot.Store(&noHolesRecord{version, off})
	}
	return at, err
}
