package mounts

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// Record notes options of a mount that the kernel does not keep in libmount's table, where systemd and
// findmnt read them. It replaces an earlier entry for the path; umount(8) removes it.
func Record(m Mount, options string) error {
	utab := cmp.Or(os.Getenv("LIBMOUNT_UTAB"), "/run/mount/utab")
	if err := os.MkdirAll(filepath.Dir(utab), 0o755); err != nil {
		return err
	}
	lock, err := os.OpenFile(utab+".lock", os.O_RDONLY|os.O_CREATE, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close() // which also notifies systemd, before util-linux 2.40
	if err := unix.Flock(int(lock.Fd()), unix.LOCK_EX); err != nil {
		return &fs.PathError{Op: "lock", Path: lock.Name(), Err: err}
	}
	old, err := os.ReadFile(utab)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	var table strings.Builder
	target := " TARGET=" + escape(m.Path) + " "
	for line := range strings.Lines(string(old)) {
		if !strings.Contains(line, target) {
			table.WriteString(line)
		}
	}
	fmt.Fprintf(&table, "SRC=%s%sROOT=%s OPTS=%s\n", escape(m.Source), target, escape(m.Root), escape(options))
	next := utab + ".distrifs"
	if err := cmp.Or(os.WriteFile(next, []byte(table.String()), 0o644), os.Chmod(next, 0o644)); err != nil {
		return err
	}
	if err := os.Rename(next, utab); err != nil {
		return err
	}
	return os.WriteFile(utab+".event", nil, 0o600)
}

// escape is the inverse of unescape.
var escape = strings.NewReplacer(" ", `\040`, "\t", `\011`, "\n", `\012`, `\`, `\134`).Replace
