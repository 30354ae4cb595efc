package chunk

import (
	"os"
	"path/filepath"
	"syscall"
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/proto"
)

func TestFailedDiskIsReplacedWithoutARestart(t *testing.T) {
	s := startServer(t, filepath.Join(t.TempDir(), "disk"))
	old := s.store.Volumes()[0]
	Must(t, Write(s.store, Chunk(1), 1, 0, []byte("lost"), true))
	WantKind(t, "the fault", old.Failed("write", "", syscall.EIO), proto.IO)
	Must(t, os.Rename(s.dir, s.dir+".dead"))
	Must(t, Format(s.dir))
	s.master.Wait(func() bool { return s.store.Volumes()[0] != old })
	WantHealthy(t, s.store)
	Must(t, Write(s.store, Chunk(2), 1, 0, []byte("new"), true))
	if sb := s.store.Volumes()[0].Superblock(); s.Chunks() != 1 || sb.Node != old.Superblock().Node || sb.Incarnation < old.SavedIncarnation() {
		t.Errorf("%d chunks under %+v", s.Chunks(), sb)
	}
}
