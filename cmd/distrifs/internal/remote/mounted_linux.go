package remote

import (
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"strings"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/internal/mounts"
)

// A description is a list of options in which a backslash escapes the next character.
var (
	option  = regexp.MustCompile(`(?s)([^,=]+)(?:=((?:\\.|[^,\\])*))?`)
	escaped = regexp.MustCompile(`(?s)\\(.)`)
)

// workdirMount returns the FUSE mount that holds the working directory, without asking that mount.
func workdirMount() (mounts.Mount, bool) {
	link, _ := os.Readlink("/proc/self/cwd")
	table, _ := mounts.Read() // without them, no path is in a mount
	entry := table.Containing(link)
	var stat unix.Statx_t // unlike the path, the device is right even if a later mount hides it
	if unix.Statx(unix.AT_FDCWD, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, 0, &stat) == nil {
		entry, _ = table.Of(fmt.Sprintf("%d:%d", stat.Dev_major, stat.Dev_minor))
	}
	return entry, strings.HasPrefix(entry.Type, "fuse")
}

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
	description := make([]byte, 1<<16)
	n, err := unix.Getxattr(entry.Path, mounts.DescriptionXattr, description)
	if err != nil { // only a subdirectory is visible, as in a container
		return m, entry.Type == mountpoint.Type
	}
	// The options fsname and subtype change what the table shows, but not the description.
	for _, match := range option.FindAllStringSubmatch(string(description[:n]), -1) {
		switch value := escaped.ReplaceAllString(match[2], "$1"); match[1] {
		case "source":
			m.source = value
		case "credentials":
			m.credentials = value
		}
	}
	return m, true
}
