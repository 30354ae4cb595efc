package treesync

import (
	"cmp"
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// create makes a copy of a snapshot's inode. A directory stays empty and private.
func (s *syncer) create(ctx context.Context, at entry, want *client.Attr, st *step) (proto.InodeID, error) {
	c := s.c
	var have client.Attr
	var err error
	switch {
	case want.IsDir():
		have, err = c.Mkdir(ctx, root, at.dir, at.name, 0o700)
		return have.Inode, err
	case want.IsSymlink():
		var target string
		if target, err = s.from.ReadLink(ctx, want.Inode); err == nil {
			have, err = c.Symlink(ctx, root, at.dir, at.name, target)
		}
	case want.IsRegular() && want.Size > 0:
		var f *client.File
		if f, err = c.CreateInode(ctx, root, at.dir, at.name, 0o600, uint32(os.O_WRONLY|os.O_EXCL)); err == nil {
			have, err = f.Attr(), cmp.Or(s.copyData(ctx, f, nil, want, st), f.Close())
		}
	default:
		have, err = c.Mknod(ctx, root, at.dir, at.name, want.Mode&syscall.S_IFMT, want.Rdev)
	}
	if err != nil {
		return 0, err
	}
	return have.Inode, s.copyMetadata(ctx, &have, want)
}

// update makes a live inode equal to want. old, if not nil, is the snapshot's inode that it equals.
func (s *syncer) update(ctx context.Context, ino proto.InodeID, old, want *client.Attr, withData bool, st *step) error {
	if withData {
		f, err := s.c.OpenInode(ctx, root, ino, uint32(os.O_WRONLY))
		if err != nil {
			return err
		}
		if s.remote == nil {
			err = f.Truncate(ctx, 0)
		}
		if err == nil {
			err = s.copyData(ctx, f, old, want, st)
		}
		if err := cmp.Or(err, f.Close()); err != nil {
			return err
		}
	}
	return s.setMetadata(ctx, ino, want)
}

func (s *syncer) setMetadata(ctx context.Context, ino proto.InodeID, want *client.Attr) error {
	have, err := s.c.GetAttr(ctx, ino)
	if err != nil {
		return err
	}
	return s.copyMetadata(ctx, &have, want)
}

func (s *syncer) copyData(ctx context.Context, to *client.File, old, want *client.Attr, st *step) error {
	if s.remote != nil {
		return s.remote.sendFile(ctx, to, old, want, st)
	}
	return reflink(ctx, s.c, to, want)
}

// reflink fills an empty file.
func reflink(ctx context.Context, c *client.Client, to *client.File, want *client.Attr) (err error) {
	from, err := c.OpenInode(ctx, root, want.Inode, uint32(os.O_RDONLY))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, from.Close()) }()
	size, sparse := int64(want.Size), want.Blocks*512 < want.Size
	for off := int64(0); off < size; {
		if sparse { // CopyRange writes zeros where it cannot reflink
			data, err := from.SeekData(ctx, off)
			if proto.KindOf(err) == proto.NoData {
				return to.Truncate(ctx, size)
			}
			if err != nil {
				return err
			}
			off = max(off, data-data%c.ChunkSize())
		}
		n, err := from.CopyRange(ctx, to, off, off, size-off)
		if err != nil {
			return err
		}
		if n == 0 {
			return io.ErrUnexpectedEOF
		}
		off += n
	}
	return nil
}

// copyMetadata sets the owner first, because that clears set-ID bits and capabilities, and the mode
// last, because an ACL changes it.
func (s *syncer) copyMetadata(ctx context.Context, have, want *client.Attr) error {
	c := s.c
	if have.UID != want.UID || have.GID != want.GID {
		if _, err := c.SetAttr(ctx, root, have.Inode, client.SetAttr{UID: &want.UID, GID: &want.GID}); err != nil {
			return err
		}
	}
	if have.Inode != want.Inode && !(have.Plain && want.Plain) {
		if err := s.copyXattrs(ctx, have.Inode, want); err != nil {
			return err
		}
	}
	set := client.SetAttr{Mtime: &client.TimeSet{Time: want.Mtime}}
	if !want.IsSymlink() {
		set.Mode = new(want.Mode &^ syscall.S_IFMT)
	}
	_, err := c.SetAttr(ctx, root, have.Inode, set)
	return err
}

func (s *syncer) copyXattrs(ctx context.Context, to proto.InodeID, from *client.Attr) error {
	want, err := xattrsOf(ctx, s.from, from)
	if err != nil {
		return err
	}
	have, err := xattrsOf(ctx, s.c, &client.Attr{Inode: to})
	if err != nil {
		return err
	}
	// Old values go first, because an inode's attributes have a total limit.
	for name, value := range have {
		if wanted, ok := want[name]; ok && value == wanted {
			delete(want, name)
		} else if err := s.c.RemoveXattr(ctx, root, to, name); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(want)) {
		if err := s.c.SetXattr(ctx, root, to, name, []byte(want[name]), 0); err != nil {
			return err
		}
	}
	return nil
}

func xattrsOf(ctx context.Context, c *client.Client, of *client.Attr) (map[string]string, error) {
	if of.Plain {
		return nil, nil
	}
	names, err := c.ListXattr(ctx, root, of.Inode)
	if err != nil {
		return nil, err
	}
	values := map[string]string{}
	for _, name := range names {
		value, err := c.GetXattr(ctx, root, of.Inode, name)
		if err != nil {
			return nil, err
		}
		values[name] = string(value)
	}
	return values, nil
}
