package procfs

import (
	"fmt"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/internal/mounts"
)

// maxDescriptors bounds those that HasOpen looks at. A command has few.
const maxDescriptors = 1024

// mountsByID returns the mounts that a thread sees.
func mountsByID(thread uint32) (map[string]mounts.Mount, error) {
	text, err := os.ReadFile(pathOf(thread, "mountinfo"))
	byID := map[string]mounts.Mount{}
	for _, m := range mounts.Parse(string(text)) {
		byID[m.ID] = m
	}
	return byID, err
}

// ReadOnlyPaths returns the paths in a device's filesystem that a read-only mount covers, within a
// writable mount that a thread sees. Other mounts may hide both, but not from an open descriptor.
func ReadOnlyPaths(thread uint32, device string) (paths []string, err error) {
	table, err := mountsByID(thread)
	for _, m := range table {
		if outer := table[m.Parent]; slices.Contains(m.Flags, "ro") && outer.Device == device && !slices.Contains(outer.Flags, "ro") {
			paths = append(paths, path.Join(outer.Root, strings.TrimPrefix(m.Path, outer.Path)))
		}
	}
	return paths, err
}

// HasOpen tells whether a thread has a file of a device open through a mount that it sees, and that is
// ID-mapped or not. Which of its descriptors that is does not matter, because it could use any.
func HasOpen(thread uint32, device string, number uint64, mapped bool) Answer {
	table, err := mountsByID(thread)
	if err != nil {
		return Unknown
	}
	dir, err := os.Open(pathOf(thread, "fdinfo"))
	if err != nil {
		return Unknown
	}
	defer dir.Close()
	names, _ := dir.Readdirnames(maxDescriptors) // what it has read before an error counts
	for _, name := range names {
		text, err := os.ReadFile(dir.Name() + "/" + name)
		if os.IsPermission(err) {
			return Unknown
		}
		var position, flags, mount, ino string
		_, _ = fmt.Sscanf(string(text), "pos: %s\nflags: %s\nmnt_id: %s\nino: %s", &position, &flags, &mount, &ino)
		m := table[mount]
		if m.Device == device && slices.Contains(m.Flags, "idmapped") == mapped && ino == fmt.Sprint(number) {
			return Yes
		}
	}
	return No
}
