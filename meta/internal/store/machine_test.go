package store

import (
	"bytes"
	"io"
	"testing"
	"testing/iotest"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta/internal/state"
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

func TestRestoreGivesUpTheOldStateFirst(t *testing.T) {
	m := newMachine()
	broken := iotest.ErrReader(io.ErrClosedPipe)
	if err := m.Restore(broken); err == nil {
		t.Fatal("a broken checkpoint was loaded")
	}
	m.st.Apply(1, &state.Init{Cluster: proto.ClusterID{1}, ChunkSize: proto.DefaultChunkSize, Replicas: 1, MinReplicas: 1})
	var image bytes.Buffer
	if _, err := m.freeze().WriteTo(&image); err != nil {
		t.Fatal("recovery cannot go on after a broken checkpoint:", err)
	}

	if err := m.Restore(broken); err == nil || m.st.Stats().Directories != 0 || m.st.Config().Cluster != (proto.ClusterID{1}) {
		t.Errorf("after %v, there are %+v and %+v", err, m.st.Stats(), m.st.Config())
	}
	if _, err := m.freeze().WriteTo(io.Discard); err == nil {
		t.Error("a state without its files was saved")
	}
	if err := m.Restore(&image); err != nil || m.st.Stats().Directories != 1 {
		t.Errorf("after %v, there are %+v", err, m.st.Stats())
	}
}
