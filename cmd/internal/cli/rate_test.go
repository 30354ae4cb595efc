package cli

import (
	"strings"
	"testing"
)

func TestRate(t *testing.T) {
	for text, want := range map[string]Rate{
		"0": 0, "4096": 4096, "100M": 100 << 20, "100m": 100 << 20, "100 MB/s": 100 << 20, "8MBps": 8 << 20, "8mib/s": 8 << 20, "1.5GiB/sec": 3 << 29,
		"8Mbit": 1e6, "8 mbit/s": 1e6, "8Mbps": 1e6, "8mbps": 1e6, "2.5GBit/s": 312_500_000, "64kbits/sec": 8000, "8Mibit/s": 1 << 20, "800bps": 100, "0Mbit": 0,
	} {
		got, err := ParseRate(text)
		if err != nil || got != want {
			t.Errorf("ParseRate(%q) = %d, %v; want %d", text, got, err, want)
		}
		if again, err := ParseRate(got.String()); err != nil || again != got {
			t.Errorf("%d prints as %q, which reads as %d, %v", got, got.String(), again, err)
		}
	}
	for text, want := range map[string]string{
		"8Mb/s": "write 8Mbit/s for bits, or 8MiB/s for bytes", "1 gb/s": "1Gbit/s", "8Mb": "8Mbit/s", "4bit": "less than a byte", "99999Pbit": "too large",
		"": "not a rate", "-1M": "not a rate", "Mbit": "not a rate", "1,5Mbit": "not a rate", "8MB/h": "not a rate",
	} {
		if err := new(Rate).Set(text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Set(%q) = %v; want an error with %q", text, err, want)
		}
	}
}

func TestARateFlagTakesASizeInLowerCase(t *testing.T) {
	var got Rate
	if err := got.Set("64mb"); err != nil || got != 64<<20 {
		t.Errorf("got %v, %v", got, err)
	}
}
