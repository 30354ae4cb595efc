package fusefs

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
)

func TestADirectoryIsReadInPiecesOfItsSize(t *testing.T) {
	for entries, want := range map[uint64]uint32{0: 4 << 10, 19: 4 << 10, 20: 8 << 10, 1000: 256 << 10, 4000: 1 << 20, 5460: 1 << 20, 1 << 40: 1 << 20} {
		if got := preferredIO(&client.Attr{Mode: unix.S_IFDIR | 0o755, Size: entries}); got != want {
			t.Errorf("%d entries: %d bytes, want %d", entries, got, want)
		}
	}
	if got := preferredIO(&client.Attr{Mode: unix.S_IFREG | 0o644, Size: 10}); got != 64<<10 {
		t.Errorf("a file: %d bytes, want %d", got, maxWrite)
	}
}
