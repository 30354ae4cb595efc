package procfs

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/mounts"
)

// ReadOnlyPaths returns the paths in a device's filesystem that a read-only mount covers, within a
// writable mount that a thread sees.
func ReadOnlyPaths(thread uint32, device string) (paths []string, err error) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/mountinfo", thread))
	table := mounts.Parse(string(text))
	for _, m := range table {
		if !slices.Contains(m.Flags, "ro") {
			continue
		}
		if outer := table.Containing(path.Dir(m.Path)); outer.Device == device && !slices.Contains(outer.Flags, "ro") {
			paths = append(paths, path.Join(outer.Root, strings.TrimPrefix(m.Path, outer.Path)))
		}
	}
	return paths, err
}
