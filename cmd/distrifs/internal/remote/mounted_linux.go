package remote

import (
	"fmt"
	"io/fs"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/fusefs"
	"github.com/distrifs/distrifs/internal/mounts"
)

// findMount returns the DistriFS mount that holds a directory.
func findMount(dir string, info fs.FileInfo) (m mount, ok bool) {
	dev := uint64(info.Sys().(*syscall.Stat_t).Dev)
	table, _ := mounts.Read() // without it, no path is in a mount
	entry, ok := table.Of(fmt.Sprintf("%d:%d", unix.Major(dev), unix.Minor(dev)))
	var stat unix.Statfs_t
	if !ok || unix.Statfs(dir, &stat) != nil || stat.Type != unix.FUSE_SUPER_MAGIC {
		return mount{}, false
	}
	m = mount{path: entry.Path, source: entry.Source, readOnly: stat.Flags&unix.ST_RDONLY != 0}
	running, err := fusefs.Running(entry.Path)
	if err != nil { // only a subdirectory is visible, as in a container
		return m, entry.Type == mountpoint.Type
	}
	// The options fsname and subtype change what the table shows, but not the description.
	err = new(fusefs.Options).Parse(running.Description, func(name, value string) (bool, error) {
		switch name {
		case "source":
			m.source = value
		case "credentials":
			m.credentials = value
		}
		return true, nil
	})
	return m, err == nil
}
