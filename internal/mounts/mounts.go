package mounts

import (
	"os"
	"slices"
	"strconv"
	"strings"
)

// DescriptionXattr, on the root of a DistriFS mount, holds its source and options.
const DescriptionXattr = "system.distrifs.mount"

// SyncXattr is an empty attribute of that root. Reading it saves all that was written, like an fsync
// of the root, but does not open the root, and so needs no master if nothing is unsaved.
const SyncXattr = "system.distrifs.sync"

// Mount is one line of the table.
type Mount struct {
	ID, Parent string   // of the mount, and of the one that it is attached to
	Device     string   // "0:57"
	Root       string   // the directory of the filesystem that is shown: "/"
	Path       string   // of the mountpoint
	Type       string   // "fuse.distrifs"
	Source     string   // may be empty
	Flags      []string // of the mount: "ro", "noatime"
	Super      []string // of what is mounted: "rw", "allow_other"
}

// Table is the table of mounts.
type Table []Mount

// Read gives the table as it is.
func Read() (Table, error) {
	text, err := os.ReadFile("/proc/self/mountinfo")
	if err != nil {
		return nil, err
	}
	return Parse(string(text)), nil
}

// At reads the table and finds what is mounted at a path, as Table.At does.
func At(path string) (Mount, bool, error) {
	table, err := Read()
	m, ok := table.At(path)
	return m, ok, err
}

// At finds what is mounted at a path without symlinks, the topmost if there are several.
func (t Table) At(path string) (found Mount, ok bool) {
	for _, m := range t {
		if m.Path == path {
			found, ok = m, true
		}
	}
	return found, ok
}

// Containing returns the mount that a path without symlinks lies in, or the zero Mount.
func (t Table) Containing(path string) (found Mount) {
	for _, m := range t {
		if len(m.Path) >= len(found.Path) && strings.HasPrefix(path+"/", strings.TrimSuffix(m.Path, "/")+"/") {
			found = m
		}
	}
	return found
}

// Of finds where a device is mounted, the first place if there are several.
func (t Table) Of(device string) (Mount, bool) {
	if i := slices.IndexFunc(t, func(m Mount) bool { return m.Device == device }); i >= 0 {
		return t[i], true
	}
	return Mount{}, false
}

// Below gives the mounts beneath a path, those at the path itself not among them.
func (t Table) Below(path string) (below Table) {
	for _, m := range t {
		if m.Path != path && strings.HasPrefix(m.Path, strings.TrimSuffix(path, "/")+"/") {
			below = append(below, m)
		}
	}
	return below
}

// Parse reads the format of proc_pid_mountinfo(5): id, parent, device, root,
// mountpoint, flags, tags up to "-", type, source, flags of what is mounted.
func Parse(text string) (table Table) {
	for line := range strings.Lines(text) {
		before, after, cut := strings.Cut(line, " - ")
		head, tail := fields(before), fields(after)
		if len(tail) == 2 { // whoever mounted it named no source
			tail = slices.Insert(tail, 1, "")
		}
		if !cut || len(head) < 6 || len(tail) < 3 {
			continue
		}
		table = append(table, Mount{
			ID: head[0], Parent: head[1], Device: head[2], Root: unescape(head[3]), Path: unescape(head[4]), Flags: strings.Split(head[5], ","),
			Type: tail[0], Source: unescape(tail[1]), Super: strings.Split(tail[2], ","),
		})
	}
	return table
}

// fields splits at what the kernel and mount(8) escape. A path may hold any other white space.
func fields(line string) []string {
	return strings.FieldsFunc(line, func(r rune) bool { return r == ' ' || r == '\t' || r == '\n' })
}

// unescape undoes the kernel's \040 for blank, tab, newline and backslash.
func unescape(field string) string {
	var b strings.Builder
	for i := 0; i < len(field); i++ {
		if field[i] == '\\' && i+3 < len(field) {
			if n, err := strconv.ParseUint(field[i+1:i+4], 8, 8); err == nil {
				b.WriteByte(byte(n))
				i += 3
				continue
			}
		}
		b.WriteByte(field[i])
	}
	return b.String()
}
