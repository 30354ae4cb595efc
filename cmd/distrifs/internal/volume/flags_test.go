package volume

import "testing"

func TestLimitsOfInodes(t *testing.T) {
	for text, want := range map[string]uint64{
		"0": 0, "none": 0, " Unlimited": 0, "7": 7, "007": 7, "20k": 20_000, "1M": 1_000_000, "1.50 m": 1_500_000, "2.0": 2,
		"1,000,000": 1_000_000, "3G": 3_000_000_000, "9223372036854775807": 1<<63 - 1,
	} {
		if got, err := parseLimit("inodes", text, parseCount); err != nil || *got != want {
			t.Errorf("%q: %v, %v; want %d", text, got, err, want)
		}
	}
	for _, text := range []string{"", "-1", "1.5", "1,5", "0.0001k", "1e3", "k", "1MiB", "9223372036854775808"} {
		if got, err := parseLimit("inodes", text, parseCount); err == nil {
			t.Errorf("%q is read as %d", text, *got)
		}
	}
	if got, err := parseLimit("bytes", "0.0001k", parseBytes); err == nil {
		t.Errorf("a fraction of a byte is read as %d", *got)
	}
}
