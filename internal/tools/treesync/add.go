package treesync

import (
	"context"
	"errors"
	"path"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/proto"
)

// add gives the live tree one name of the snapshot. The parent must be in its final place.
func (s *syncer) add(ctx context.Context, change *client.SnapshotChange) error {
	want, number := change.New, change.New.Inode.FileNumber()
	to := entry{s.inodes[change.Parent.FileNumber()], path.Base(change.Path)}
	if err := s.touch(ctx, to.dir, path.Dir(change.Path)); err != nil {
		return err
	}
	if occupant := s.stale.at[to]; occupant != nil {
		if err := s.park(ctx, occupant); err != nil {
			return about(change.Path, err)
		}
	}
	existing, st := s.inodes[number], s.steps.begin()
	single := !want.IsDir() && want.Nlink == 1 // no later step needs its inode
	if st.done && single && want.Flags == 0 {
		s.remote.Meter.skip(existing == 0, want)
		return s.done(change.Path, nil)
	}
	left, err := s.leftover(ctx, to)
	switch {
	case err != nil:
		return about(change.Path, err)
	case existing != 0 && left == existing:
		return s.done(change.Path, st.end(nil))
	case existing != 0:
		if err := s.moveOrLink(ctx, existing, to); proto.KindOf(err) != proto.CrossDevice {
			return s.done(change.Path, st.end(err))
		}
		if want.IsDir() {
			err = checkNoVolume(ctx, s.c, s.stale.of(existing))
		} else if !single {
			s.copiedLinks = append(s.copiedLinks, change)
		}
		if err == nil { // another attempt could not tell the copies from the originals
			err = s.steps.abandon(ctx)
		}
		if err != nil {
			return about(change.Path, err)
		}
	}
	if single {
		return s.start(ctx, change.Path, func() error {
			_, err := s.place(ctx, to, left, change, st)
			return err
		})
	}
	made, err := s.place(ctx, to, left, change, st)
	if err != nil {
		return about(change.Path, err)
	}
	s.progress()
	if s.inodes[number] = made; !want.IsDir() {
		return nil
	}
	if s.dirs[made], s.fresh[made] = (directory{change.Path, want}), left == 0; existing != 0 {
		return s.carryOver(ctx, existing, change)
	}
	return nil
}

// ErrSplitLinks reports a tree that equals the snapshot, except that some hard links are copies.
var ErrSplitLinks = errors.New("it has become a copy, because a nested volume's boundary lies between its hard links")

// checkLinks fails unless each file that was copied into another volume has all its names there.
func (s *syncer) checkLinks(ctx context.Context) error {
	for _, change := range s.copiedLinks {
		have, err := s.c.GetAttr(ctx, s.inodes[change.New.Inode.FileNumber()])
		if err == nil && have.Nlink != change.New.Nlink {
			err = ErrSplitLinks
		}
		if err != nil {
			return about(change.Path, err)
		}
	}
	return nil
}

// place creates a copy of an added inode, or completes the one that an earlier attempt has left.
func (s *syncer) place(ctx context.Context, to entry, left proto.InodeID, change *client.SnapshotChange, st *step) (made proto.InodeID, err error) {
	want := change.New
	switch made = left; {
	case left == 0:
		made, err = s.create(ctx, to, want, change.OwnPolicy, st)
	case want.IsDir():
		err = clearFlags(ctx, s.c, left)
	case st.done:
		s.remote.Meter.skip(true, want)
	default:
		err = s.update(ctx, left, nil, want, want.IsRegular(), st)
	}
	s.flags.want(made, want.Flags)
	return made, st.end(err)
}

// park frees a name whose inode may be needed later, or cannot be removed yet.
func (s *syncer) park(ctx context.Context, n *staleName) error {
	aside := s.aside(n.entry)
	if err := s.rename(ctx, n.entry, aside); err != nil {
		return err
	}
	s.stale.move(n, aside)
	return nil
}

// aside returns where a name is parked.
func (s *syncer) aside(e entry) entry {
	return entry{e.dir, ".distrifs-restore-" + uuid.NewSHA1(s.salt, []byte(e.name)).String()}
}

func (s *syncer) moveOrLink(ctx context.Context, ino proto.InodeID, to entry) error {
	from := s.stale.of(ino)
	if from == nil {
		_, err := s.c.Link(ctx, root, ino, to.dir, to.name)
		return err
	}
	if err := s.touch(ctx, from.dir, path.Dir(from.path)); err != nil {
		return err
	}
	if err := s.rename(ctx, from.entry, to); err != nil {
		return err
	}
	s.stale.drop(from)
	return nil
}

func (s *syncer) rename(ctx context.Context, from, to entry) error {
	_, err := s.c.Rename(ctx, root, from.dir, from.name, to.dir, to.name, hostflags.RenameNoReplace)
	return err
}

// carryOver moves the entries that the diff does not mention from a directory to its replacement.
// A directory is replaced if a volume has been made between its old place and its new one.
func (s *syncer) carryOver(ctx context.Context, old proto.InodeID, dir *client.SnapshotChange) error {
	oldPath := s.stale.of(old).path
	return eachEntry(ctx, s.from, dir.New.Inode, func(e client.DirEntry) error {
		if s.added[entry{dir.New.Inode, e.Name}] {
			return nil
		}
		name := path.Join(dir.Path, e.Name)
		want, err := s.from.GetAttr(ctx, e.Inode)
		if err != nil {
			return about(name, err)
		}
		live, err := s.c.Lookup(ctx, root, old, e.Name)
		if err != nil {
			return about(name, err)
		}
		s.stale.add(&staleName{entry: entry{old, e.Name}, path: path.Join(oldPath, e.Name), inode: live.Inode, isDir: live.IsDir()})
		if s.inodes[e.Inode.FileNumber()] == 0 { // else another of its names has been handled
			s.locate(e.Inode, live.Inode)
		}
		return s.add(ctx, &client.SnapshotChange{Path: name, Parent: dir.New.Inode, New: &want, OwnPolicy: true}) // it may have
	})
}

func eachEntry(ctx context.Context, c *client.Client, dir proto.InodeID, visit func(client.DirEntry) error) error {
	for cookie := uint64(0); ; {
		page, err := c.ReadDir(ctx, root, dir, cookie, client.NoAttrs)
		if err != nil {
			return err
		}
		for _, e := range page.Entries {
			if err := visit(e); err != nil {
				return err
			}
			cookie = e.Cookie
		}
		if page.End || len(page.Entries) == 0 {
			return nil
		}
	}
}
