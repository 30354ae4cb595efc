package disk_test

import (
	"maps"
	"os"
	"slices"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
)

// outcomes runs steps on a synced file of two pages, and lists the first bytes that the cuts leave
// in those pages.
func outcomes(t *testing.T, samples int, steps func(write func(page int64, b byte), f disk.File)) (during, after []string) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	m := disk.NewMem()
	must(disk.ReplaceFile(m, "/f", slices.Repeat([]byte("-"), 8192), 0o600))
	f, err := m.OpenFile("/f", os.O_RDWR, 0)
	must(err)
	write := func(page int64, b byte) {
		_, err := f.WriteAt([]byte{b}, page*4096)
		must(err)
	}
	seen := map[bool]map[string]bool{false: {}, true: {}}
	for _, cut := range disk.PowerCuts(samples, func() { steps(write, f) }, m) {
		data, err := disk.ReadFile(cut.Disks[0], "/f", 8192)
		must(err)
		seen[cut.Finished][string([]byte{data[0], data[4096]})] = true
	}
	return slices.Sorted(maps.Keys(seen[false])), slices.Sorted(maps.Keys(seen[true]))
}

func TestPowerCutsReorderOnlyUnsyncedWrites(t *testing.T) {
	during, after := outcomes(t, 0, func(write func(int64, byte), f disk.File) {
		write(0, 'a')
		write(1, 'b')
		_ = f.Sync()
	})
	if !slices.Equal(during, []string{"--", "-b", "a-", "ab"}) || !slices.Equal(after, []string{"ab"}) {
		t.Errorf("one sync: %q, then %q", during, after)
	}
	during, after = outcomes(t, 8, func(write func(int64, byte), f disk.File) {
		write(0, 'a')
		_ = f.Sync()
		write(1, 'b')
	})
	if !slices.Equal(during, []string{"--", "a-"}) || !slices.Equal(after, []string{"a-", "ab"}) {
		t.Errorf("a sync between the writes: %q, then %q", during, after)
	}
}

func TestPowerCutsKeepEarlierContentsOfASector(t *testing.T) {
	_, after := outcomes(t, 40, func(write func(int64, byte), _ disk.File) {
		write(0, 'a')
		write(0, 'b')
		write(1, 'c')
	})
	if !slices.Contains(after, "ac") {
		t.Errorf("no cut keeps the first and third write without the second: %q", after)
	}
}
