package mounting

import (
	"encoding/binary"
	"math"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestInode32(t *testing.T) {
	c := cluster.Start(t, cluster.Options{Chunkservers: 1, Memory: true})
	narrow := c.Mount("-o", "inode32")
	c.Shell(narrow.Path, `mkdir d; cd d; seq 400 | xargs touch`)
	dir, err := os.Open(filepath.Join(narrow.Path, "d"))
	expect.NoError(t, err)
	defer dir.Close()
	listed, buf := map[string]bool{}, make([]byte, 1000) // so small that the kernel drops parts of replies
	for n := 1; n > 0; {
		if n, err = unix.Getdents(int(dir.Fd()), buf); err != nil {
			t.Fatal(err)
		}
		for e := buf[:n]; len(e) > 0; e = e[binary.NativeEndian.Uint16(e[16:]):] {
			ino, offset, name := binary.NativeEndian.Uint64(e), binary.NativeEndian.Uint64(e[8:]), unix.ByteSliceToString(e[19:])
			var st unix.Stat_t
			err := unix.Lstat(filepath.Join(dir.Name(), name), &st)
			if err != nil || st.Ino != ino || ino > math.MaxUint32 || offset > math.MaxInt32 || listed[name] {
				t.Fatalf("%s: inode %d, by stat %d (%v), offset %d, repeated %v", name, ino, st.Ino, err, offset, listed[name])
			}
			listed[name] = true
		}
	}
	if len(listed) != 402 {
		t.Errorf("listed %d entries, want 402", len(listed))
	}
}
