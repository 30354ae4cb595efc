package treesync

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// create makes a copy of a snapshot's inode. A directory stays empty and private.
func create(ctx context.Context, c *client.Client, at entry, want *client.Attr) (proto.InodeID, error) {
	var have client.Attr
	var err error
	switch {
	case want.IsDir():
		have, err = c.Mkdir(ctx, root, at.dir, at.name, 0o700)
		return have.Inode, err
	case want.IsSymlink():
		var target string
		if target, err = c.ReadLink(ctx, want.Inode); err == nil {
			have, err = c.Symlink(ctx, root, at.dir, at.name, target)
		}
	case want.IsRegular() && want.Size > 0:
		var f *client.File
		if f, err = c.CreateInode(ctx, root, at.dir, at.name, 0o600, uint32(os.O_WRONLY|os.O_EXCL)); err == nil {
			have, err = f.Attr(), errors.Join(copyData(ctx, c, f, want), f.Close())
		}
	default:
		have, err = c.Mknod(ctx, root, at.dir, at.name, want.Mode&syscall.S_IFMT, want.Rdev)
	}
	if err != nil {
		return 0, err
	}
	return have.Inode, copyMetadata(ctx, c, &have, want)
}

// update makes a live inode equal to want.
func update(ctx context.Context, c *client.Client, ino proto.InodeID, want *client.Attr, withData bool) error {
	if withData {
		f, err := c.OpenInode(ctx, root, ino, uint32(os.O_WRONLY))
		if err != nil {
			return err
		}
		if err = f.Truncate(ctx, 0); err == nil {
			err = copyData(ctx, c, f, want)
		}
		if err := errors.Join(err, f.Close()); err != nil {
			return err
		}
	}
	have, err := c.GetAttr(ctx, ino)
	if err != nil {
		return err
	}
	return copyMetadata(ctx, c, &have, want)
}

// copyData fills an empty file.
func copyData(ctx context.Context, c *client.Client, to *client.File, want *client.Attr) (err error) {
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
func copyMetadata(ctx context.Context, c *client.Client, have, want *client.Attr) error {
	if have.UID != want.UID || have.GID != want.GID {
		if _, err := c.SetAttr(ctx, root, have.Inode, client.SetAttr{UID: &want.UID, GID: &want.GID}); err != nil {
			return err
		}
	}
	if have.Inode != want.Inode && !(have.Plain && want.Plain) {
		if err := copyXattrs(ctx, c, have.Inode, want.Inode); err != nil {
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

func copyXattrs(ctx context.Context, c *client.Client, to, from proto.InodeID) error {
	want, err := c.ListXattr(ctx, root, from)
	if err != nil {
		return err
	}
	have, err := c.ListXattr(ctx, root, to)
	if err != nil {
		return err
	}
	values := map[string][]byte{}
	for _, name := range want {
		if values[name], err = c.GetXattr(ctx, root, from, name); err != nil {
			return err
		}
	}
	// Old values go first, because an inode's attributes have a total limit.
	for _, name := range have {
		value, err := c.GetXattr(ctx, root, to, name)
		if err != nil {
			return err
		}
		if wanted, ok := values[name]; ok && bytes.Equal(value, wanted) {
			want = slices.DeleteFunc(want, func(n string) bool { return n == name })
		} else if err := c.RemoveXattr(ctx, root, to, name); err != nil {
			return err
		}
	}
	for _, name := range want {
		if err := c.SetXattr(ctx, root, to, name, values[name], 0); err != nil {
			return err
		}
	}
	return nil
}
