package hostflags

import (
	"os"
	"testing"
)

func TestToWire(t *testing.T) {
	for flags, want := range map[int]uint32{
		os.O_RDONLY:                            0,
		os.O_WRONLY | os.O_CREATE | os.O_EXCL:  1,
		os.O_RDWR | os.O_APPEND | os.O_SYNC:    0x402,
		os.O_WRONLY | os.O_CREATE | os.O_TRUNC: 0x201,
	} {
		if got := ToWire(uint32(flags)); got != want {
			t.Errorf("ToWire(%#x) = %#x, want %#x", flags, got, want)
		}
	}
	if got := ToWire(Exec | NoAtime); Exec != 0 && got != 0x20 {
		t.Errorf("an open for execution is sent as %#x", got)
	}
}
