package treesync

import (
	"cmp"
	"context"
	"slices"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Clone copies a snapshot into a new directory of its cluster. Memory grows only with the directories
// and the files that have several names.
type Clone struct {
	Client   *client.Client
	Writer   *client.Client // makes the copy; nil: Client
	Path     string         // of the volume
	Snapshot *pb.SnapshotEntry
	// InheritPolicy leaves the copy of the root with the policy that it has. What has the policy of the
	// snapshot's root then gets that one.
	InheritPolicy bool
	Progress      func() // called for each name, from any goroutine; may be nil
}

func (c *Clone) top(ctx context.Context) (client.Attr, error) {
	live, err := c.Client.Stat(ctx, c.Path)
	if err != nil {
		return live, err
	}
	return Volume{c.Client, c.Path, live.Inode}.top(ctx, c.Snapshot)
}

func (c *Clone) changes(ctx context.Context) Changes {
	hooks.ReturnIdleLeases(c.writer()) // if the clone were killed, those of its paths would hold up others
	return c.Client.DiffSnapshots(ctx, c.Path, "", c.Snapshot.Name)
}

func (c *Clone) writer() *client.Client { return cmp.Or(c.Writer, c.Client) }

// Check fails with QuotaExceeded unless the quotas have room for the copy as a new directory in parent.
func (c *Clone) Check(ctx context.Context, parent string) error {
	dest, err := c.Client.Volume(ctx, parent)
	if err != nil {
		return err
	}
	u := usage{}
	if hasQuota(dest) { // otherwise the walk is saved
		if err := c.count(ctx, u, dest.Volume.Id); err != nil {
			return err
		}
	}
	return u.check(ctx, c.Client, parent)
}

// Usage returns what the copy counts with in a quota, its top directory included.
func (c *Clone) Usage(ctx context.Context) (bytes, inodes uint64, err error) {
	u := usage{}
	err = c.count(ctx, u, 0)
	for _, change := range u {
		bytes, inodes = bytes+uint64(change.Bytes), inodes+uint64(change.Inodes)
	}
	return bytes, inodes, err
}

func hasQuota(v *pb.VolumeReply) bool {
	return len(v.Enclosing) > 0 || slices.ContainsFunc(v.Volume.Accounts, func(a *pb.Account) bool { return a.MaxBytes != 0 || a.MaxInodes != 0 })
}

func (c *Clone) count(ctx context.Context, u usage, volume uint32) error {
	top, err := c.top(ctx)
	if err != nil {
		return err
	}
	u.add(chargeOf(&top, volume), 1)
	linked := map[proto.InodeID]bool{}
	for change, err := range c.changes(ctx) {
		if err != nil {
			return err
		}
		if !linked[change.New.Inode] {
			u.add(chargeOf(change.New, volume), 1)
		}
		if !change.New.IsDir() && change.New.Nlink > 1 {
			linked[change.New.Inode] = true
		}
	}
	return nil
}

// Fill makes the empty directory dest, which is in parent, the copy. It only adds usage, so it stays
// subject to the quotas: those stop it if others take the room that Check has found.
func (c *Clone) Fill(ctx context.Context, parent, dest proto.InodeID) error {
	s := newSyncer(c.writer(), c.Progress)
	top, err := c.top(ctx)
	if err == nil && !c.InheritPolicy {
		err = s.copyPolicy(ctx, &top, parent, dest)
	}
	if err != nil {
		return err
	}
	return s.fill(ctx, top, c.changes(ctx), dest)
}
