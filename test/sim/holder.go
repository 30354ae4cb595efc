package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// holder keeps one file locked, and another open and unlinked, for a whole run.
type holder struct {
	locked, unlinked *client.File
}

var (
	heldLock    = client.Lock{Owner: 1, Mode: client.LockExclusive, End: client.LockEnd}
	heldContent = run{100, 1}
)

func (c *cluster) newHolder(m *mount) (h *holder, err error) {
	h, ctx := &holder{}, context.Background()
	if h.locked, err = c.createFile(m, 0); err != nil {
		return nil, err
	}
	if _, err = h.locked.SetLock(ctx, heldLock, false); err != nil {
		return nil, err
	}
	if h.unlinked, err = m.client.CreateInode(ctx, root, proto.RootInode, "unlinked", 0o666, unix.O_RDWR); err != nil {
		return nil, err
	}
	return h, errors.Join(writeSynced(h.unlinked, heldContent, 0), m.client.Unlink(ctx, root, proto.RootInode, "unlinked"))
}

// verify checks that a rival cannot get the lock, and that the unlinked file is still there.
func (h *holder) verify(rival *mount) error {
	ctx := context.Background()
	if err := rival.with(h.locked.Inode(), unix.O_RDWR, func(f *client.File) error {
		if _, err := f.SetLock(ctx, heldLock, false); proto.KindOf(err) != proto.Conflict {
			return fmt.Errorf("want a conflict, got %v", err)
		}
		return nil
	}); err != nil {
		return fmt.Errorf("take a lock that another client holds: %w", err)
	}
	// The rival has no lease on it, so the master must answer.
	_, err := rival.client.GetAttr(ctx, h.unlinked.Inode())
	p := make([]byte, heldContent.n)
	if err == nil {
		_, err = h.unlinked.ReadAtContext(ctx, p, 0)
	}
	if got := decode(p, appended); err != nil || !slices.Equal(got, content{heldContent}) {
		return fmt.Errorf("an open, unlinked file reads [%v], error %v", got, err)
	}
	return nil
}
