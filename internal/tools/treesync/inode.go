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
	"github.com/distrifs/distrifs/proto/pb"
)

// create makes a copy of a snapshot's inode. A directory stays empty and without permissions.
func (s *syncer) create(ctx context.Context, at entry, want *client.Attr, ownPolicy bool, st *step) (proto.InodeID, error) {
	if want.IsRegular() && want.Size > 0 {
		if err := s.beginData(ctx, st); err != nil {
			return 0, err
		}
		defer s.copying.Release(1)
	}
	have, f, err := s.makeInode(ctx, at, want)
	if err != nil {
		return 0, err
	}
	// The data must count in its owner's quota, and come under its policy, from the start.
	err = s.copyOwner(ctx, &have, want)
	if err == nil && ownPolicy {
		err = s.copyPolicy(ctx, want, at.dir, have.Inode)
	}
	if f != nil {
		if err == nil {
			err = s.copyData(ctx, f, nil, want, st)
		}
		err = cmp.Or(err, f.Close())
	}
	if err != nil || want.IsDir() {
		return have.Inode, err
	}
	return have.Inode, s.copyMetadata(ctx, &have, want)
}

// makeInode creates an empty inode of the type of want, and opens it if it is to have data.
func (s *syncer) makeInode(ctx context.Context, at entry, want *client.Attr) (have client.Attr, f *client.File, err error) {
	switch c := s.c; {
	case want.IsDir():
		have, err = c.Mkdir(ctx, root, at.dir, at.name, 0)
	case want.IsSymlink():
		var target string
		if target, err = s.from.ReadLink(ctx, want.Inode); err == nil {
			have, err = c.Symlink(ctx, root, at.dir, at.name, target)
		}
	case want.IsRegular() && want.Size > 0:
		if f, err = c.CreateInode(ctx, root, at.dir, at.name, 0, uint32(os.O_RDWR|os.O_EXCL)); err == nil {
			have = f.Attr()
		}
	default:
		have, err = c.Mknod(ctx, root, at.dir, at.name, want.Mode&syscall.S_IFMT, want.Rdev)
	}
	return have, f, err
}

// copyPolicy does nothing between clusters, which may differ in what they can store.
func (s *syncer) copyPolicy(ctx context.Context, from *client.Attr, parent, to proto.InodeID) error {
	if s.remote != nil {
		return nil
	}
	return s.c.CopyPolicy(ctx, from.Inode, parent, to)
}

// update makes a live inode equal to want. old, if not nil, is the snapshot's inode that it equals.
func (s *syncer) update(ctx context.Context, ino proto.InodeID, old, want *client.Attr, withData bool, st *step) error {
	// Any other change to such a file would wait for its chunkservers.
	if withData && slices.ContainsFunc(s.affected, func(f *pb.AffectedFile) bool { return f.Short && f.Inode == uint64(ino) }) {
		if _, err := s.c.SetAttr(ctx, root, ino, client.SetAttr{Size: new(uint64)}); err != nil {
			return err
		}
	}
	if withData {
		if err := s.beginData(ctx, st); err != nil {
			return err
		}
		defer s.copying.Release(1)
		f, err := s.c.OpenInode(ctx, root, ino, uint32(os.O_RDWR))
		if err != nil {
			return err
		}
		if err := cmp.Or(s.copyData(ctx, f, old, want, st), f.Close()); err != nil {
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

// reflink replaces the chunks of a file where they are, so that no failure leaves it emptied.
func reflink(ctx context.Context, c *client.Client, to *client.File, want *client.Attr) (err error) {
	from, err := c.OpenInode(ctx, root, want.Inode, uint32(os.O_RDONLY))
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, from.Close()) }()
	size, had := int64(want.Size), int64(to.Attr().Size)
	if had > size { // a last chunk can be shared only with a file that ends there too
		if err := to.Truncate(ctx, size); err != nil {
			return err
		}
	}
	for off, sparse := int64(0), want.Blocks*512 < want.Size; off < size; {
		if sparse { // skip what is a hole in both; CopyRange writes zeros where it cannot reflink
			data, err := nextData(ctx, from, off, size)
			if err == nil && off < had {
				data, err = nextData(ctx, to, off, data)
			}
			if err != nil {
				return err
			}
			if data == size {
				return to.Truncate(ctx, size)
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

// nextData returns the first offset from off on that is in no hole, or limit if that is lower.
func nextData(ctx context.Context, f *client.File, off, limit int64) (int64, error) {
	data, err := f.SeekData(ctx, off)
	if proto.KindOf(err) == proto.NoData {
		return limit, nil
	}
	return min(data, limit), err
}

func (s *syncer) copyOwner(ctx context.Context, have, want *client.Attr) error {
	if have.UID == want.UID && have.GID == want.GID {
		return nil
	}
	_, err := s.c.SetAttr(ctx, root, have.Inode, client.SetAttr{UID: &want.UID, GID: &want.GID})
	have.UID, have.GID = want.UID, want.GID
	return err
}

// copyMetadata sets the owner first, because that clears set-ID bits and capabilities, and the mode
// last, because an ACL changes it.
func (s *syncer) copyMetadata(ctx context.Context, have, want *client.Attr) error {
	c := s.c
	if err := s.copyOwner(ctx, have, want); err != nil {
		return err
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
