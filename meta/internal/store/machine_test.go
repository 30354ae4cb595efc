package store

import (
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/wal"
	"github.com/distrifs/distrifs/proto"
)

// A log with an operation of a later release is refused and left intact for that release: no
// checkpoint may skip the record (G8).
func TestUnknownOperationIsRefusedAndKept(t *testing.T) {
	fs := disk.NewMem()
	s, err := Open(wal.Options{Dir: "/master", FS: fs})
	if err != nil {
		t.Fatal(err)
	}
	if _, err = s.log.Propose(t.Context(), 200, []byte("of a later release")); proto.KindOf(err) != proto.NewerFormat {
		t.Errorf("propose: %v", err)
	}
	crashed := fs.CrashClone(1)
	if err := s.Close(); proto.KindOf(err) != proto.NewerFormat {
		t.Errorf("close: %v", err)
	}
	for _, fs := range []disk.FS{crashed, crashed, fs} { // neither a refusal nor Close changes anything
		if _, err = Open(wal.Options{Dir: "/master", FS: fs}); proto.KindOf(err) != proto.NewerFormat {
			t.Errorf("open: %v", err)
		}
	}
}
