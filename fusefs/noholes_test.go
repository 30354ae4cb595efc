package fusefs

import (
	"context"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/authz"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/proto"
)

// seekCounter is a file with data up to one hole.
type seekCounter struct {
	backend.File
	attr  client.Attr
	hole  int64
	seeks int
}

func (f *seekCounter) Attr() client.Attr { return f.attr }

func (f *seekCounter) SeekHole(_ context.Context, off int64) (int64, error) {
	if f.seeks++; off >= int64(f.attr.Size) {
		return 0, proto.NoData
	}
	return f.hole, nil
}

type leasedFile struct {
	backend.Backend
	file *seekCounter
}

func (leasedFile) CacheTTL() time.Duration { return 0 }

func (b leasedFile) GetAttr(context.Context, proto.InodeID) (client.Attr, error) {
	return b.file.attr, nil
}

func TestFileWithoutHolesIsSearchedOnce(t *testing.T) {
	f := &seekCounter{attr: client.Attr{Inode: 7, Size: 100}, hole: 100}
	s := &fileSystem{backend: &authz.Authorizer{Backend: leasedFile{file: f}}}
	check := func(what string, off int64, seeks int) {
		t.Helper()
		f.seeks = 0
		for range 3 {
			if at, err := s.seek(t.Context(), f, off, false); err != nil || at != f.hole {
				t.Errorf("%s: hole at %d, want %d; %v", what, at, f.hole, err)
			}
		}
		if f.seeks != seeks {
			t.Errorf("%s: %d searches, want %d", what, f.seeks, seeks)
		}
	}
	check("at first", 10, 1)
	check("from a later offset", 20, 0)
	check("from an earlier offset", 0, 1)
	if at, err := s.seek(t.Context(), f, 100, false); proto.KindOf(err) != proto.NoData {
		t.Errorf("from the end: hole at %d, %v", at, err)
	}
	if at, err := s.seek(t.Context(), f, 5, true); err != nil || at != 5 {
		t.Errorf("data at %d, %v", at, err)
	}
	f.attr.Size = 200
	check("after a write beyond the end", 0, 3)
	f.attr.Size, f.attr.Change, f.hole = 100, 1, 50
	check("after a punch", 0, 3)
}
