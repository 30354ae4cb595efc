package treesync

import (
	"cmp"
	"context"
	"path"
	"slices"
	"syscall"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// staleName is a live name that the snapshot does not have.
type staleName struct {
	entry           // where it is now
	path     string // where it was at first
	inode    proto.InodeID
	isDir    bool
	vanishes bool // the snapshot does not have the inode at all
	gone     bool
}

type staleNames struct {
	all     []*staleName
	at      map[entry]*staleName
	byInode map[proto.InodeID][]*staleName
}

func newStaleNames() staleNames {
	return staleNames{at: map[entry]*staleName{}, byInode: map[proto.InodeID][]*staleName{}}
}

func (s *staleNames) add(n *staleName) {
	s.all, s.at[n.entry] = append(s.all, n), n
	if !n.vanishes {
		s.byInode[n.inode] = append(s.byInode[n.inode], n)
	}
}

// of returns a remaining stale name of an inode, or nil.
func (s *staleNames) of(ino proto.InodeID) *staleName {
	names := s.byInode[ino]
	for ; len(names) > 0; names = names[1:] {
		if !names[0].gone {
			s.byInode[ino] = names
			return names[0]
		}
	}
	return nil
}

// remaining returns children before their parents.
func (s *staleNames) remaining() []*staleName {
	s.all = slices.DeleteFunc(s.all, func(n *staleName) bool { return n.gone })
	slices.SortFunc(s.all, func(a, b *staleName) int { return cmp.Compare(depth(b.path), depth(a.path)) })
	return s.all
}

func (s *staleNames) move(n *staleName, to entry) {
	delete(s.at, n.entry)
	n.entry, s.at[to] = to, n
}

func (s *staleNames) drop(n *staleName) {
	delete(s.at, n.entry)
	n.gone = true
}

// restore undoes drop.
func (s *staleNames) restore(n *staleName) {
	n.gone, s.at[n.entry] = false, n
	s.byInode[n.inode] = append(s.byInode[n.inode], n)
}

func (s *syncer) removeVanishedFiles(ctx context.Context) error {
	for _, n := range s.stale.all {
		if !n.vanishes || n.isDir {
			continue
		}
		if err := s.touch(ctx, n.dir, path.Dir(n.path)); err != nil {
			return err
		}
		s.stale.drop(n)
		if err := s.start(ctx, n.path, func() error { return s.c.Unlink(ctx, root, n.dir, n.name) }); err != nil {
			return err
		}
	}
	return nil
}

// removeVanishedDirs leaves those that still hold something to be moved.
func (s *syncer) removeVanishedDirs(ctx context.Context) error {
	vanished := slices.DeleteFunc(slices.Clone(s.stale.remaining()), func(n *staleName) bool { return !n.vanishes })
	return s.removeStale(ctx, vanished, true)
}

// removeRest removes the names that were not moved.
func (s *syncer) removeRest(ctx context.Context) error {
	return s.removeStale(ctx, s.stale.remaining(), false)
}

// removeStale needs children before their parents. It removes the names of one depth side by side.
func (s *syncer) removeStale(ctx context.Context, names []*staleName, ifEmpty bool) error {
	for len(names) > 0 {
		count := 0
		for ; count < len(names) && depth(names[count].path) == depth(names[0].path); count++ {
			if err := s.touch(ctx, names[count].dir, path.Dir(names[count].path)); err != nil {
				return err
			}
		}
		err := each(ctx, names[:count], func(ctx context.Context, n *staleName) error {
			err := remove(ctx, s.c, n.entry, n.isDir)
			if n.gone = err == nil; ifEmpty && proto.KindOf(err) == proto.NotEmpty {
				return nil
			}
			return s.done(n.path, err)
		})
		if err != nil {
			return err
		}
		for _, n := range names[:count] {
			if n.gone {
				s.stale.drop(n)
				delete(s.dirs, n.inode)
			}
		}
		names = names[count:]
	}
	return nil
}

func remove(ctx context.Context, c *client.Client, e entry, isDir bool) error {
	if !isDir {
		return c.Unlink(ctx, root, e.dir, e.name)
	}
	err := c.RmdirVolume(ctx, root, e.dir, e.name)
	if proto.KindOf(err) == proto.Busy {
		return proto.E(proto.Busy, "remove", "the volume at the target", "delete its snapshots there first")
	}
	return err
}

// Empty removes everything in a directory, such as an unfinished clone, whatever its flags.
func Empty(ctx context.Context, c *client.Client, dir proto.InodeID) error {
	if err := clearFlags(ctx, c, dir); err != nil {
		return err
	}
	return eachEntry(ctx, c, dir, func(e client.DirEntry) error {
		isDir := e.Type == syscall.S_IFDIR
		if isDir {
			if err := Empty(ctx, c, e.Inode); err != nil {
				return err
			}
		}
		err := remove(ctx, c, entry{dir, e.Name}, isDir)
		if proto.KindOf(err) == proto.NotPermitted && clearFlags(ctx, c, e.Inode) == nil {
			err = remove(ctx, c, entry{dir, e.Name}, isDir)
		}
		return err
	})
}
