package crash

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// An O_DIRECT write survives its mount, whether it overwrites, extends or starts a chunk.
func TestDirectWritesOutliveTheMount(t *testing.T) {
	testsize.Timers(t)
	t.Parallel()
	const chunk = 1 << 20
	c := cluster.Start(t, cluster.Options{ChunkSize: chunk, MasterArgs: []string{"--lease-time", "1s"}})
	m := c.Mount()
	c.Shell(m.Path, "head -c 8192 /dev/zero | tee overwritten >extended; fallocate -l 2M allocated; sync *")
	block := bytes.Repeat([]byte{7}, 4096)
	offsets := map[string]int64{"overwritten": 4096, "extended": 8192, "allocated": chunk, "new": 0}
	for name, off := range offsets {
		f, err := os.OpenFile(filepath.Join(m.Path, name), os.O_WRONLY|os.O_CREATE|unix.O_DIRECT, 0o644)
		expect.NoError(t, err)
		defer f.Close() // after the crash, because close commits
		if _, err := f.WriteAt(block, off); err != nil {
			t.Fatal(err)
		}
	}
	m.Kill()
	other := c.Mount()
	for name, off := range offsets {
		got, err := os.ReadFile(filepath.Join(other.Path, name))
		if err != nil || int64(len(got)) < off || !bytes.HasPrefix(got[off:], block) {
			t.Errorf("%s lost the write at %d: %d bytes, %v", name, off, len(got), err)
		}
	}
}
