package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"path"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// trashScene is a small tree in a volume with a trash. One client removes it, and another one
// restores it.
type trashScene struct {
	*round
	remover, restorer *mount
	volume, tree      string
	files             map[string]proto.InodeID // by path
}

var trashedContent = run{100, 1}

// useTrash removes and restores a tree while the round's other faults happen. The pauses let the
// restore meet orphans before, during and after the reaper's round.
func (r *round) useTrash(random *rand.Rand) (err error) {
	s := &trashScene{round: r, volume: "/" + r.uniqueName("trash"), files: map[string]proto.InodeID{}}
	s.tree = s.volume + "/tree"
	if s.remover, err = r.visitor("remover"); err != nil {
		return err
	}
	defer s.remover.close()
	if s.restorer, err = r.visitor("restorer"); err != nil {
		return err
	}
	defer s.restorer.close()
	r.history.note("%s is removed and restored", s.tree)
	if err := s.build(); err != nil {
		return fmt.Errorf("build %s: %w", s.tree, err)
	}
	for range 1 + random.IntN(2) {
		if err := s.remove(coin(random)); err != nil {
			return fmt.Errorf("remove %s: %w", s.tree, err)
		}
		time.Sleep(oneOf(random, 0, upTo(random, 3*time.Second)))
		if err := s.restore(); err != nil {
			return fmt.Errorf("restore %s: %w", s.tree, err)
		}
		r.history.count("restores from the trash")
	}
	if coin(random) {
		return s.freeze()
	}
	return s.purge()
}

func (s *trashScene) operator() *client.Client { return s.mounts[0].client }

func (s *trashScene) build() error {
	ctx, c := context.Background(), s.remover.client
	if err := s.withSpace(func() error { return c.MkdirAll(ctx, s.volume, 0o777) }); err != nil {
		return err
	}
	if err := s.withSpace(func() error { _, err := s.operator().SetTrash(ctx, s.volume, 24*time.Hour, 0); return err }); err != nil {
		return err
	}
	for _, name := range []string{s.tree + "/a", s.tree + "/sub/b", s.tree + "/sub/c"} {
		var f *client.File
		if err := s.withSpace(func() error {
			if err := c.MkdirAll(ctx, path.Dir(name), 0o777); err != nil {
				return err
			}
			dir, err := c.Stat(ctx, path.Dir(name))
			if err == nil {
				f, err = c.CreateInode(ctx, root, dir.Inode, path.Base(name), 0o666, unix.O_RDWR)
			}
			return err
		}); err != nil {
			return err
		}
		s.files[name] = f.Inode()
		if err := errors.Join(writeSynced(f, trashedContent, 0), f.Close()); err != nil {
			return err
		}
	}
	return nil
}

func (s *trashScene) remove(atMaster bool) error {
	ctx, c := context.Background(), s.remover.client
	err := s.withSpace(func() error {
		if atMaster {
			return c.RemoveTree(ctx, s.tree, nil)
		}
		return c.RemoveAll(ctx, s.tree)
	})
	if err != nil {
		return err
	}
	if _, err := s.restorer.client.Lstat(ctx, s.tree); proto.KindOf(err) != proto.NotFound {
		return fmt.Errorf("another client looks it up with error %v", err)
	}
	return nil
}

// restore names the last file's creation as its time, because faults stretch a removal at will.
func (s *trashScene) restore() error {
	ctx := context.Background()
	var at time.Time
	if _, err := s.restorer.client.ListTrash(ctx, s.tree, func(e *pb.TrashEntry) error {
		if born := time.Unix(0, e.BtimeNs); born.After(at) {
			at = born
		}
		return nil
	}); err != nil {
		return err
	}
	if err := s.withSpace(func() error {
		again := func([]*pb.TrashEntry) bool { return true } // beside the files of an earlier attempt
		_, err := s.restorer.client.RestoreTrash(ctx, s.tree, client.RestoreOptions{At: at, Confirm: again})
		return err
	}); err != nil {
		return err
	}
	for name, ino := range s.files {
		for _, m := range []*mount{s.remover, s.restorer} {
			if attr, err := m.client.Lstat(ctx, name); err != nil || attr.Inode != ino || attr.Nlink != 1 {
				return fmt.Errorf("%s finds %s as %+v, error %v; it was inode %v", m.process.host, name, attr, err, ino)
			}
			if err := m.expect(ino, content{trashedContent}); err != nil {
				return fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return nil
}

// freeze makes a file immutable that the other client has open, and has written to.
func (s *trashScene) freeze() error {
	ctx, ino := context.Background(), s.files[s.tree+"/a"]
	want := content{trashedContent, {50, 2}}
	err := s.remover.with(ino, unix.O_RDWR, func(f *client.File) error {
		if err := writeRun(f, want[1], trashedContent.n); err != nil {
			return err
		}
		if err := s.withSpace(func() error { return s.restorer.client.SetFlags(ctx, root, ino, proto.Immutable) }); err != nil {
			return err
		}
		if err := writeRun(f, run{10, 3}, 0); proto.KindOf(err) != proto.NotPermitted {
			return fmt.Errorf("a write to an immutable file returned %v", err)
		}
		return nil
	})
	return errors.Join(err, s.restorer.expect(ino, want))
}

func (s *trashScene) purge() error {
	ctx, c := context.Background(), s.restorer.client
	if err := s.remove(true); err != nil {
		return err
	}
	if _, err := s.operator().PurgeTrash(ctx, s.volume, nil); err != nil {
		return err
	}
	if _, err := c.RestoreTrash(ctx, s.tree, client.RestoreOptions{}); proto.KindOf(err) != proto.NotFound {
		return fmt.Errorf("a restore of %s after a purge returned %v", s.tree, err)
	}
	return nil
}
