package treesync

import (
	"context"
	"path"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// payer is the volume, user and group whose quotas an inode counts in.
type payer struct{ volume, uid, gid uint32 }

// charge is what an inode counts with.
type charge struct {
	payer
	bytes int64
}

func chargeOf(attr *client.Attr, volume uint32) charge {
	c := charge{payer: payer{volume, attr.UID, attr.GID}}
	if attr.IsRegular() {
		c.bytes = int64(attr.Blocks) * 512
	}
	return c
}

// usage sums the inodes that a tree gains and loses.
type usage map[payer]*pb.UsageChange

// add counts an inode that is gained, or with sign -1 one that is lost.
func (u usage) add(c charge, sign int64) {
	if u[c.payer] == nil {
		u[c.payer] = &pb.UsageChange{Volume: c.volume, Uid: c.uid, Gid: c.gid}
	}
	u[c.payer].Inodes += sign
	u[c.payer].Bytes += sign * c.bytes
}

func (u usage) check(ctx context.Context, c *client.Client, dir string) error {
	var changes []*pb.UsageChange
	for _, change := range u {
		changes = append(changes, change)
	}
	return c.CheckQuotas(ctx, dir, changes)
}

// forecast finds what each inode that a plan affects counts with, before and after. Both maps are by
// file number.
type forecast struct {
	*plan
	before, after map[uint32]charge
}

// usage returns the net change of usage that run would make within one cluster.
func (p *plan) usage(ctx context.Context) (usage, error) {
	f := &forecast{p, map[uint32]charge{}, map[uint32]charge{}}
	for _, n := range p.stale.all {
		if n.vanishes {
			f.before[n.inode.FileNumber()] = p.live[n.inode]
		}
	}
	for _, change := range p.rewrites {
		f.replace(change.Live, change.New, p.live[change.Live].volume)
	}
	for ino, dir := range p.dirs {
		f.replace(ino, dir.want, p.live[ino].volume)
	}
	for _, change := range p.additions {
		if err := f.add(ctx, change); err != nil {
			return nil, err
		}
	}
	u := usage{}
	for _, c := range f.before {
		u.add(c, -1)
	}
	for _, c := range f.after {
		u.add(c, 1)
	}
	return u, nil
}

func (f *forecast) replace(live proto.InodeID, want *client.Attr, volume uint32) {
	f.before[live.FileNumber()], f.after[live.FileNumber()] = f.live[live], chargeOf(want, volume)
}

// add needs the additions in order of depth, so that it knows the volume of the parent.
func (f *forecast) add(ctx context.Context, change *client.SnapshotChange) error {
	parent, known := f.after[change.Parent.FileNumber()]
	if !known {
		parent = f.live[change.LiveParent]
	}
	if change.Live == 0 {
		f.after[change.New.Inode.FileNumber()] = chargeOf(change.New, parent.volume)
		return nil
	}
	from := f.live[change.Live].volume
	if old := f.stale.of(change.Live); old != nil { // the root of a volume moves within its parent's
		from = f.live[old.dir].volume
	}
	if from == parent.volume {
		return nil
	}
	if from != f.live[change.Live].volume {
		return about(change.Path, ErrNestedVolume)
	}
	return f.cross(ctx, change.Path, change.New, change.Live, f.live[change.Live], parent.volume)
}

// cross follows carryOver: an inode is copied into another volume, with the entries that the diff does
// not mention.
func (f *forecast) cross(ctx context.Context, name string, want *client.Attr, live proto.InodeID, now charge, volume uint32) error {
	f.before[live.FileNumber()], f.after[live.FileNumber()] = now, chargeOf(want, volume)
	if !want.IsDir() {
		return nil
	}
	return eachEntry(ctx, f.from, want.Inode, func(e client.DirEntry) error {
		if f.added[entry{want.Inode, e.Name}] {
			return nil
		}
		name := path.Join(name, e.Name)
		child, err := f.from.GetAttr(ctx, e.Inode)
		if err != nil {
			return about(name, err)
		}
		have, err := f.c.Lookup(ctx, root, live, e.Name)
		if err == nil && have.Volume != now.volume {
			err = ErrNestedVolume
		}
		if err != nil {
			return about(name, err)
		}
		return f.cross(ctx, name, &child, have.Inode, chargeOf(&have, have.Volume), volume)
	})
}
