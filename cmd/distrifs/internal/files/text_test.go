package files

import (
	"syscall"
	"testing"
	"time"
)

func TestSizeTextRoundsUpAsLsDoes(t *testing.T) {
	for size, want := range map[uint64]string{
		1023: "1023", 1024: "1.0K", 1025: "1.1K", 10239: "10K", 10241: "11K", 1<<20 - 1: "1.0M", 1<<63 - 1: "8.0E",
	} {
		if got := sizeText(size, true); got != want {
			t.Errorf("%d is shown as %s, want %s", size, got, want)
		}
	}
}

func TestModeText(t *testing.T) {
	for mode, want := range map[uint32]string{
		syscall.S_IFREG | 0o644:  "-rw-r--r--",
		syscall.S_IFDIR | 0o1777: "drwxrwxrwt",
		syscall.S_IFREG | 0o4755: "-rwsr-xr-x",
		syscall.S_IFREG | 0o6600: "-rwS--S---",
		syscall.S_IFLNK | 0o777:  "lrwxrwxrwx",
		0:                        "?---------",
	} {
		if got := modeText(mode); got != want {
			t.Errorf("%o: %s, want %s", mode, got, want)
		}
	}
}

func TestUnixSeconds(t *testing.T) {
	for want, at := range map[string]time.Time{"-0.750000000": time.Unix(-1, 25e7), "999999999999.000000001": time.Unix(1e12-1, 1)} {
		if got := unixSeconds(at); string(got) != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}
