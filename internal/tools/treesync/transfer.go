package treesync

import (
	"context"
	"fmt"
	"maps"
	"path"
	"slices"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"golang.org/x/time/rate"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Volume is the root of a volume in some cluster.
type Volume struct {
	Client *client.Client
	Path   string
	Root   proto.InodeID
}

// End returns the calls about the volume.
func (v Volume) End() hooks.MirrorEnd { return hooks.Mirror(v.Client, v.Path) }

func (v Volume) top(ctx context.Context, s *pb.SnapshotEntry) (client.Attr, error) {
	return v.Client.GetAttr(ctx, proto.SnapshotInode(v.Root, proto.SnapshotID(s.Id)))
}

// Transfer makes a locked volume equal to a snapshot in another cluster.
type Transfer struct {
	Source, Target Volume
	// SourceBase and TargetBase are equal snapshots, or nil for an empty tree. The first attempt finds
	// the live tree as TargetBase has it, with the same inodes.
	SourceBase, TargetBase *pb.SnapshotEntry
	Next                   *pb.SnapshotEntry // of the source
	Mend                   *Mend             // nil: the diff is applied

	Salt   uuid.UUID // random, and the same in all attempts
	Resume *Position // the last one saved; nil in the first attempt
	// Save stores a position. After a nil one, no attempt may follow.
	Save      func(context.Context, *Position) error
	SaveEvery time.Duration // a large file is synced half as often

	Limit *rate.Limiter // of the bytes sent, with a burst of at least MaxWrite; may be nil
	Meter *Meter

	inBase, inNext *lossWatch // at the source
}

// Meter counts the work of a Transfer or a comparison.
type Meter struct {
	Names, TotalNames atomic.Uint64 // the totals are estimates
	Bytes, TotalBytes atomic.Uint64 // of file sizes
	Sent              atomic.Uint64 // bytes of data
}

// Reset begins a job.
func (m *Meter) Reset() {
	for _, n := range []*atomic.Uint64{&m.Names, &m.TotalNames, &m.Bytes, &m.TotalBytes, &m.Sent} {
		n.Store(0)
	}
}

// skip counts the data of a file as done.
func (m *Meter) skip(hasData bool, file *client.Attr) {
	if hasData && file.IsRegular() {
		m.Bytes.Add(file.Size)
	}
}

// expectVolume takes the live tree for an estimate.
func (m *Meter) expectVolume(ctx context.Context, v Volume) error {
	usage, err := v.Client.Volume(ctx, v.Path)
	if err == nil {
		m.TotalNames.Store(usage.Volume.Files + usage.Volume.Directories)
		m.TotalBytes.Store(usage.Volume.ApparentBytes)
	}
	return err
}

// Run makes one attempt. When it succeeds, the tree is durable.
func (t *Transfer) Run(parent context.Context) (err error) {
	ctx, cancel := context.WithCancelCause(parent)
	defer cancel(nil)
	t.inBase, t.inNext = t.Source.watch(t.SourceBase), t.Source.watch(t.Next)
	s := newSyncer(t.Target.Client, func() { t.Meter.Names.Add(1) })
	s.from, s.remote, s.flags, s.salt, s.steps = t.Source.Client, t, newFlagSet(), t.Salt, newLedger(ctx, t, cancel)
	if s.sharing = newSharing(t); t.Mend != nil {
		err = t.mend(ctx, s)
	} else if t.SourceBase == nil {
		err = t.copyAll(ctx, s)
	} else {
		err = t.copyChanges(ctx, s)
	}
	if s.steps.halt(); err != nil { // keep what has been done since the last save, if that is possible
		ctx, cancel := context.WithTimeout(context.WithoutCancel(parent), CleanupTime)
		defer cancel()
		_ = s.steps.save(ctx)
	}
	return err
}

func (t *Transfer) copyAll(ctx context.Context, s *syncer) error {
	top, err := t.Source.top(ctx, t.Next)
	if err == nil {
		err = t.Meter.expectVolume(ctx, t.Source)
	}
	if err == nil {
		err = clearFlags(ctx, s.c, t.Target.Root)
	}
	if err != nil {
		return err
	}
	return s.fill(ctx, top, s.sharing.listed(ctx, t.Source.End().Diff(ctx, "", t.Next.Name)), t.Target.Root)
}

func (t *Transfer) copyChanges(ctx context.Context, s *syncer) error {
	var changes []client.SnapshotChange
	for change, err := range t.Source.End().Diff(ctx, t.SourceBase.Name, t.Next.Name) {
		if err != nil {
			return err
		}
		changes = append(changes, change)
	}
	if err := t.translate(ctx, s, changes); err != nil {
		return err
	}
	p, err := newPlan(ctx, s, func(yield func(client.SnapshotChange, error) bool) {
		for i := 0; i < len(changes) && yield(changes[i], nil); i++ {
		}
	})
	if err != nil {
		return err
	}
	t.Meter.TotalNames.Store(uint64(p.names()))
	steps := slices.Concat(p.additions, p.rewrites)
	for _, change := range steps {
		if change.New.IsRegular() && (change.Data || change.Old == nil) {
			t.Meter.TotalBytes.Add(change.New.Size)
		}
	}
	if err := s.sharing.list(ctx, steps); err != nil {
		return err
	}
	if err := s.sharing.findInBase(ctx); err != nil {
		return err
	}
	return p.run(ctx)
}

// translate replaces the source's live inodes in a diff by the target's. The two bases have the same
// paths, and the target's master knows what has become of its own.
func (t *Transfer) translate(ctx context.Context, s *syncer, changes []client.SnapshotChange) error {
	old := newOldPaths(changes)
	live := map[string]proto.InodeID{}
	paths := make([][2]string, len(changes)) // of the inode and of the parent; empty: it is new
	for i := range changes {
		c := &changes[i]
		switch c.Kind {
		case client.SnapshotRemoved:
			paths[i] = [2]string{c.Path, path.Dir(c.Path)}
		case client.SnapshotAdded:
			paths[i] = [2]string{old.of(c.Path), old.of(path.Dir(c.Path))}
		default:
			paths[i][0] = old.of(c.Path)
		}
		if c.Old != nil && paths[i][0] == "" {
			return fmt.Errorf("%q: the diff lacks its old name", c.Path)
		}
		live[paths[i][0]], live[paths[i][1]] = 0, 0
	}
	delete(live, "")
	s.before = map[proto.InodeID]*client.Attr{}
	var missing string
	err := t.Target.End().Locate(ctx, proto.SnapshotID(t.TargetBase.Id), slices.Collect(maps.Keys(live)), func(name string, attr client.Attr, ino proto.InodeID) {
		if live[name] = ino; ino == 0 {
			missing = name
		} else if attr.IsDir() {
			attr.Inode, s.before[ino] = ino, &attr
		}
	})
	if err == nil && missing != "" && t.Resume == nil {
		err = fmt.Errorf("%q: it is in the target's last snapshot, but not in its live tree", missing)
	}
	for i := range changes {
		changes[i].Live, changes[i].LiveParent = live[paths[i][0]], live[paths[i][1]]
	}
	return err
}

// oldPaths finds where the first snapshot of a diff has the inodes of the second.
type oldPaths struct {
	added  map[string]uint32 // the file numbers of new names
	byFile map[uint32]string // one old path of each file that has a new name
	known  map[string]string
}

func newOldPaths(changes []client.SnapshotChange) *oldPaths {
	o := &oldPaths{added: map[string]uint32{}, byFile: map[uint32]string{}, known: map[string]string{".": "."}}
	for _, c := range changes {
		switch c.Kind {
		case client.SnapshotAdded:
			o.added[c.Path] = c.New.Inode.FileNumber()
		case client.SnapshotRemoved:
			o.byFile[c.Old.Inode.FileNumber()] = c.Path
		}
	}
	for _, c := range changes { // a file that has only gained names is modified under all of them
		if _, isNew := o.added[c.Path]; c.Kind == client.SnapshotModified && !isNew && !c.New.IsDir() {
			o.byFile[c.New.Inode.FileNumber()] = o.of(c.Path)
		}
	}
	return o
}

// of returns "" for a new inode.
func (o *oldPaths) of(name string) string {
	if number, isNew := o.added[name]; isNew {
		return o.byFile[number]
	}
	if _, ok := o.known[name]; !ok && path.Dir(name) != name {
		o.known[name] = path.Join(o.of(path.Dir(name)), path.Base(name))
	}
	return o.known[name]
}
