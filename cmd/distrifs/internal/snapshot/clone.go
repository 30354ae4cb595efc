package snapshot

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/output"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/remote"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/volumepath"
	"github.com/distrifs/distrifs/internal/errpaths"
	"github.com/distrifs/distrifs/internal/hostflags"
	"github.com/distrifs/distrifs/internal/tools/treesync"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var errConcurrent = errors.New("another clone to it has begun")

// draft is a locked volume beside DEST, which gets that name when the clone is complete.
type draft struct {
	c          *client.Client
	parent     proto.InodeID
	name, path string
	inode      proto.InodeID
	unlock     func(context.Context) error
}

func clone(ctx context.Context, v *invocation) error {
	if v.client.Export().RootSquash {
		return errSquashed
	}
	s, err := find(ctx, v, v.args[0])
	if err != nil {
		return err
	}
	dest, err := destination(ctx, v)
	if err != nil {
		return err
	}
	// Nobody else can change the draft, so its names can be written back in batches.
	writeBack := func(opts *client.Options) { opts.NoLeases, opts.NamesBehind = false, true }
	return remote.WithOwnClient(ctx, "snapshot", v.at, writeBack, func(c *client.Client, _ remote.Location) error {
		return cloneWith(ctx, v, c, s, dest)
	})
}

func cloneWith(ctx context.Context, v *invocation, c *client.Client, s *pb.SnapshotEntry, dest remote.Location) error {
	clone := &treesync.Clone{Client: v.client, Writer: c, Path: v.at.Path, Snapshot: s}
	d, err := newDraft(ctx, c, dest.Path, clone.Check)
	if err != nil {
		return fmt.Errorf("cannot create %s: %w", volumepath.Name(dest), err)
	}
	progress := newProgress("cloned")
	clone.Progress = progress.Advance
	err = clone.Fill(ctx, d.parent, d.inode)
	progress.line.End()
	if err == nil { // under the lock, or another clone could take the draft for a leftover
		_, err = c.Rename(ctx, client.Cred{}, d.parent, d.name, d.parent, path.Base(dest.Path), hostflags.RenameNoReplace)
		err = errpaths.Name(dest.Path, err)
	}
	if err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), treesync.CleanupTime)
		defer cancel()
		if d.remove(ctx) != nil {
			return fmt.Errorf("%w; %s remains until you clone again or remove it", err, output.Printable(remote.DisplayPath(d.path)))
		}
		return err
	}
	if err := d.unlock(ctx); err != nil {
		return err
	}
	if v.asJSON {
		return output.WriteJSON(v.out, map[string]any{"name": s.Name, "path": remote.DisplayPath(dest.Path), "names": progress.done})
	}
	_, err = fmt.Fprintf(v.out, "cloned %s to the new volume %s\n", output.Printable(pathOf(v.at, s.Name)), volumepath.Name(dest))
	return err
}

// destination resolves DEST, which must be a new name in the cluster of PATH.
func destination(ctx context.Context, v *invocation) (dest remote.Location, err error) {
	err = remote.Each(ctx, "snapshot", v.args[1:], v.master, remote.Modify, func(c *client.Client, at remote.Location) error {
		if dest = at; c.Cluster() != v.client.Cluster() {
			return fmt.Errorf("%s is in another cluster; a clone shares its data with the snapshot", output.Printable(at.Text))
		}
		return nil
	})
	if err != nil {
		return dest, err
	}
	switch _, err = v.client.Lstat(ctx, dest.Path); {
	case err == nil:
		return dest, fmt.Errorf("%s exists already", volumepath.Name(dest))
	case proto.KindOf(err) != proto.NotFound:
		return dest, err
	}
	return dest, nil
}

// newDraft derives the draft's name from dest, so that it finds what an interrupted clone has left.
// check runs when that is gone, and before anything is made.
func newDraft(ctx context.Context, c *client.Client, dest string, check func(ctx context.Context, parent string) error) (*draft, error) {
	parent, err := c.Stat(ctx, remote.DisplayPath(remote.Parent(dest)))
	if err != nil {
		return nil, err
	}
	sum := sha256.Sum256([]byte(path.Base(dest)))
	d := &draft{c: c, parent: parent.Inode, name: fmt.Sprintf(".distrifs-clone-%x", sum[:8])}
	d.path = remote.Join(remote.Parent(dest), d.name)
	if _, err = c.Lstat(ctx, d.path); err == nil {
		if err = d.lock(ctx); err == nil {
			err = d.remove(ctx)
		}
	} else if proto.KindOf(err) == proto.NotFound {
		err = nil
	}
	if err == nil {
		err = check(ctx, remote.DisplayPath(remote.Parent(dest)))
	}
	if err == nil {
		_, err = c.Mkdir(ctx, remote.OwnCred(), d.parent, d.name, 0o700)
		err = errpaths.Name(dest, err)
	}
	if proto.KindOf(err) == proto.Exists {
		return nil, errConcurrent
	}
	if kind := proto.KindOf(err); kind == proto.ReadOnly || kind == proto.Access || kind == proto.NotDir {
		return nil, kind // without the draft's name
	}
	if err != nil {
		return nil, err
	}
	if err := d.lock(ctx); err != nil {
		if proto.KindOf(err) != proto.Busy {
			_ = c.Rmdir(ctx, remote.OwnCred(), d.parent, d.name)
		}
		return nil, err
	}
	return d, nil
}

func (d *draft) lock(ctx context.Context) error {
	found, err := d.c.Lstat(ctx, d.path)
	if err != nil {
		return err
	}
	if !found.IsDir() { // the calls below would follow a symlink
		return fmt.Errorf("%s is in the way", d.name)
	}
	if _, err := d.c.MakeVolume(ctx, d.path); err != nil {
		return err
	}
	if d.unlock, err = d.c.LockVolume(ctx, d.path); err != nil {
		return err
	}
	locked, err := d.c.Lstat(ctx, d.path)
	if d.inode = locked.Inode; err == nil && locked.Inode != found.Inode {
		return errConcurrent
	}
	return err
}

func (d *draft) remove(ctx context.Context) error {
	if err := treesync.Empty(ctx, d.c, d.inode); err != nil {
		return err
	}
	if err := d.unlock(ctx); err != nil {
		return err
	}
	return d.c.RmdirVolume(ctx, client.Cred{}, d.parent, d.name)
}
