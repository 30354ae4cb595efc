package service

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"

	"github.com/spf13/pflag"
)

// Formatting holds the values of --format and --require-formatted.
type Formatting struct {
	Requested bool // format and exit
	Required  bool
}

// FormatFlags adds --format and --require-formatted.
func FormatFlags(flags *pflag.FlagSet) *Formatting {
	f := &Formatting{}
	flags.BoolVar(&f.Requested, "format", false, "prepare each empty --dir and exit; erases nothing; run by root, acts as the directory's owner")
	flags.BoolVar(&f.Required, "require-formatted", false, "refuse an empty --dir, which may be the mount point of a missing disk")
	return f
}

// Storage describes a server's kind of directory.
type Storage struct {
	IsFormatted func(dir string) (bool, error)
	Remedy      string // how to format a new directory
}

// Check enforces --require-formatted.
func (f *Formatting) Check(s Storage, dirs ...string) error {
	if !f.Required {
		return nil
	}
	for _, dir := range dirs {
		switch formatted, err := s.IsFormatted(dir); {
		case err != nil:
			return fmt.Errorf("check directory %q: %w", dir, err)
		case !formatted:
			return fmt.Errorf("directory %q is not formatted: mount its disk; if it is new, %s", dir, s.Remedy)
		}
	}
	return nil
}

// Format calls format for each directory that needs it and reports to out. A process of root first
// becomes the directories' owner for good, so that the service's user can use what it creates.
func (s Storage) Format(out io.Writer, format func(dir string) error, dirs ...string) error {
	if os.Geteuid() == 0 {
		if err := becomeOwner(dirs); err != nil {
			return err
		}
	}
	for _, dir := range dirs {
		result := "already formatted"
		formatted, err := s.IsFormatted(dir)
		if err == nil && !formatted {
			result, err = "formatted", format(dir)
		}
		if err != nil {
			return err
		}
		fmt.Fprintf(out, "%q: %s, owned by user %d\n", dir, result, os.Geteuid())
	}
	return nil
}

func becomeOwner(dirs []string) error {
	uid, gid, err := commonOwner(dirs)
	if err != nil || uid == 0 {
		return err
	}
	if err := errors.Join(syscall.Setgroups(nil), syscall.Setgid(gid), syscall.Setuid(uid)); err != nil {
		return fmt.Errorf("become user %d, the owner of %q: %w", uid, dirs[0], err)
	}
	return nil
}

// commonOwner refuses missing directories: root would create them for itself, perhaps in place of
// a disk that is not mounted.
func commonOwner(dirs []string) (uid, gid int, err error) {
	for i, dir := range dirs {
		var stat syscall.Stat_t
		switch err := syscall.Stat(dir, &stat); {
		case errors.Is(err, fs.ErrNotExist):
			return 0, 0, fmt.Errorf("format %q: no such directory; mount its disk, then create it for the server's user", dir)
		case err != nil:
			return 0, 0, fmt.Errorf("format %q: %w", dir, err)
		case i == 0:
			uid, gid = int(stat.Uid), int(stat.Gid)
		case int(stat.Uid) != uid:
			return 0, 0, fmt.Errorf("format %q: it belongs to user %d, but %q to user %d; check that each disk is mounted, and chown them to the server's user",
				dir, stat.Uid, dirs[0], uid)
		}
	}
	return uid, gid, nil
}
