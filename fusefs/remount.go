package fusefs

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/internal/mounts"
	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/proto"
)

const maxDescription = 1 << 16 // bytes: no extended attribute is longer

// Running gives the options of the mount at a path, those that the kernel knows and
// the description by the process that serves it. Invalid if none of ours is there.
func Running(dir string) (Options, error) {
	path, err := mountpoint.Resolve(dir)
	if err != nil {
		return Options{}, err
	}
	entry, mounted, err := mounts.At(path)
	if err != nil {
		return Options{}, err
	}
	description := make([]byte, maxDescription)
	n, err := unix.Getxattr(path, mounts.DescriptionXattr, description)
	if !mounted || err != nil {
		return Options{}, &proto.Error{Kind: proto.Invalid, Op: "find mount", Subject: path, Detail: "not an active DistriFS mount", Err: err}
	}
	opts := Options{FSName: entry.Source, Subtype: strings.TrimPrefix(entry.Type, "fuse."), Description: string(description[:n])}
	opts.setFlags(&entry)
	return opts, nil
}

// setFlags copies the flags from the kernel's mount table.
func (o *Options) setFlags(m *mounts.Mount) {
	has := func(flag string) bool { return slices.Contains(m.Flags, flag) }
	o.ReadOnly = has("ro") || slices.Contains(m.Super, "ro")
	o.NoExec, o.Suid, o.Dev = has("noexec"), !has("nosuid"), !has("nodev")
	o.NoAtime, o.NoDirAtime, o.NoSymFollow = has("noatime"), has("nodiratime"), has("nosymfollow")
	o.Sync, o.LazyTime = slices.Contains(m.Super, "sync"), slices.Contains(m.Super, "lazytime")
	o.StrictAtime = !o.NoAtime && !has("relatime")
}

// Remount sets the kernel's flags of a mount: ro, the atime options, noexec, nosuid, nodev,
// nosymfollow, sync and lazytime. It needs root.
// Busy: a file is open for writing and ro was asked for.
func Remount(dir string, opts Options) error {
	path, err := mountpoint.Resolve(dir)
	if err != nil {
		return err
	}
	err = unix.Mount("", path, "", unix.MS_REMOUNT|opts.flags(), "")
	if errors.Is(err, unix.EBUSY) {
		return proto.E(proto.Busy, "remount", path, "a file is open for writing; find the process (fuser -vm "+printable.Word(path)+")")
	}
	if err != nil {
		return fmt.Errorf("remount %s: %w", path, err)
	}
	// Makes the serving process read the flags now instead of at its next poll.
	_, _ = unix.Getxattr(path, mounts.DescriptionXattr, nil)
	return nil
}

func (s *fileSystem) setAtime(o *Options) {
	s.backend.SetAtime(o.atime())
	s.backend.SetDirAtime(!o.NoDirAtime)
	s.caches.SetStrictAtime(o.atime() == client.StrictAtime)
}

// atime returns which reads update access times. The kernel leaves that to a FUSE filesystem.
func (o *Options) atime() client.Atime {
	switch {
	case o.ReadOnly || o.NoAtime:
		return client.NoAtime
	case o.StrictAtime:
		return client.StrictAtime
	}
	return client.RelAtime
}
