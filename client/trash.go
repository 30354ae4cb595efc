package client

import (
	"cmp"
	"context"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/undelete"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// untrashBatch is the most entries that the master restores in one call.
const untrashBatch = 1024

// SetTrash makes a directory a volume whose removed files are kept for a time, up to maxBytes unless
// that is 0. A time of 0 turns the trash off and empties it.
func (c *Client) SetTrash(ctx context.Context, name string, keep time.Duration, maxBytes uint64) (*pb.SetTrashReply, error) {
	return callWithPath(ctx, c, "set the trash of", name, func(ctx context.Context, who *pb.Caller, path []byte) (*pb.SetTrashReply, error) {
		setting := &pb.TrashSetting{KeepNs: int64(keep), MaxBytes: maxBytes}
		return pb.NewTrashClient(c.conn).SetTrash(ctx, &pb.SetTrashRequest{Caller: who, Path: path, Setting: setting})
	})
}

// ListTrash calls fn for the removed names at or below a path, which need not exist, oldest first. Their
// paths are absolute. It returns the setting that applies there.
func (c *Client) ListTrash(ctx context.Context, name string, fn func(*pb.TrashEntry) error) (*pb.TrashSetting, error) {
	place, err := c.trashPlace(ctx, name)
	if err != nil {
		return nil, pathError("list the trash of", name, err)
	}
	return c.listTrash(ctx, name, place, func(e *pb.TrashEntry) error {
		if e.Depth < 0 {
			return nil
		}
		return fn(e)
	})
}

func (c *Client) listTrash(ctx context.Context, name string, place *pb.TrashPlace, fn func(*pb.TrashEntry) error) (*pb.TrashSetting, error) {
	for after := uint64(0); ; {
		page, err := session.Call(ctx, c.sessions, c.cred, "list the trash of", name, func(ctx context.Context, who *pb.Caller) (*pb.ListTrashReply, error) {
			return pb.NewTrashClient(c.conn).ListTrash(ctx, &pb.ListTrashRequest{Caller: who, Place: place, After: after})
		})
		for i := 0; err == nil && i < len(page.Entries); i++ {
			e := page.Entries[i]
			e.Path = []byte(c.pathFromTop(e.Path))
			err = fn(e)
		}
		if after = page.GetNext(); err != nil || after == 0 {
			return page.GetSetting(), err
		}
	}
}

// pathFromTop turns a path below the client's root, which may be that of an export, into one that the
// client's methods take.
func (c *Client) pathFromTop(below []byte) string {
	return path.Join("/", path.Join(c.above...), string(below))
}

// PurgeTrash deletes the removed names at or below a path for good. It calls progress, unless that is
// nil, with their number so far.
func (c *Client) PurgeTrash(ctx context.Context, name string, progress func(purged uint64)) (purged uint64, err error) {
	place, err := c.trashPlace(ctx, name)
	if err != nil {
		return 0, pathError("purge the trash of", name, err)
	}
	for after := uint64(0); ; {
		reply, err := session.Call(ctx, c.sessions, c.cred, "purge the trash of", name, func(ctx context.Context, who *pb.Caller) (*pb.PurgeTrashReply, error) {
			return pb.NewTrashClient(c.conn).PurgeTrash(ctx, &pb.PurgeTrashRequest{Caller: who, Place: place, After: after})
		})
		if purged, after = purged+reply.GetPurged(), reply.GetNext(); err != nil || after == 0 {
			return purged, err
		}
		if progress != nil {
			progress(purged)
		}
	}
}

// trashPlace resolves the symlinks in as much of a path as exists, except in its last component.
func (c *Client) trashPlace(ctx context.Context, name string) (*pb.TrashPlace, error) {
	parts, mode := components(name), withPath
	for n := len(parts); ; n, mode = n-1, withPath|followLast {
		at, err := c.find(ctx, "/"+strings.Join(parts[:n], "/"), mode)
		if kind := proto.KindOf(err); n > 0 && (kind == proto.NotFound || kind == proto.NotDir) && parts[n-1] != ".." {
			continue
		}
		return &pb.TrashPlace{Top: uint64(c.Root()), Path: []byte(path.Join(at.path, path.Join(parts[n:]...)))}, err
	}
}

// RestoreOptions modify RestoreTrash.
type RestoreOptions struct {
	At       time.Time // restore what existed then; zero: undo the last removal
	To       string    // a new name, in the same volume; empty: the old one
	Progress func(restored, total uint64)
}

// Restored is the outcome of RestoreTrash.
type Restored struct {
	Names uint64
	Left  uint64 // entries below the path that are still in the trash
}

// RestoreTrash brings back a removed file or tree, with the directories on the way to it. For a
// directory that exists, it brings back what has been removed from it, or from an earlier directory
// of that name. It never replaces a name, and fails with Exists if it finds only names that exist.
// It continues after an entry that it cannot restore, unless a quota is exceeded, and returns the
// first error. Calling it again restores the rest.
func (c *Client) RestoreTrash(ctx context.Context, name string, opts RestoreOptions) (Restored, error) {
	r := &restorer{c: c, name: name, opts: opts, failed: map[uint64]bool{}, successors: map[uint64]proto.InodeID{}}
	err := r.run(ctx)
	r.Left += r.total - r.Names
	if err == nil && r.refusal == nil && r.Names == 0 {
		err = r.fail(proto.Exists, neverOverwrites)
	}
	return r.Restored, cmp.Or(err, r.refusal)
}

const neverOverwrites = "a restore never overwrites; give it a name that is free with --to"

// restorer is one run of RestoreTrash.
type restorer struct {
	Restored
	c    *Client
	name string
	opts RestoreOptions

	total      uint64
	failed     map[uint64]bool          // directories that have not come back
	successors map[uint64]proto.InodeID // of directories whose names exist again
	refusal    error                    // the first
}

func (r *restorer) fail(kind proto.Kind, detail string) error {
	return proto.E(kind, "restore", r.name, detail)
}

func (r *restorer) run(ctx context.Context) error {
	place, err := r.c.trashPlace(ctx, r.name)
	if err != nil {
		return pathError("restore", r.name, err)
	}
	var entries []*pb.TrashEntry
	setting, err := r.c.listTrash(ctx, r.name, place, func(e *pb.TrashEntry) error {
		entries = append(entries, e)
		return nil
	})
	if err != nil {
		return err
	}
	trash := undelete.New(entries, r.opts.At)
	root, plan := trash.Root(), trash.Missing()
	switch {
	case len(plan.Levels) > 0 && r.opts.To == "":
		r.expect(plan, 0)
		return r.fill(ctx, plan)
	case root != nil:
	case len(plan.Levels) > 0:
		return r.fail(proto.Invalid, "only what was removed can get a new name, and this directory exists")
	case !slices.ContainsFunc(entries, func(e *pb.TrashEntry) bool { return e.Depth >= 0 }):
		if setting.GetKeepNs() == 0 {
			return r.fail(proto.NotFound, "the trash is off here")
		}
		return r.fail(proto.NotFound, "it is not in the trash")
	case r.opts.At.IsZero():
		return r.fail(proto.Exists, "the trash has only earlier versions of names that exist; restore one of them with --to")
	default:
		return r.fail(proto.NotFound, "nothing in the trash was there at that time and is missing now")
	}
	plan = trash.Contents(root)
	r.expect(plan, 1)
	target := r.opts.To
	if target == "" {
		target = r.c.pathFromTop(place.Path)
		err = r.makeWay(ctx, target, trash.Above(root))
	}
	if err == nil {
		err = r.restoreAs(ctx, root, target)
	}
	if proto.KindOf(err) == proto.Exists && r.opts.To == "" {
		if now, gone := r.c.Lstat(ctx, target); gone == nil && r.succeeds(root, now) {
			err = nil
		}
	}
	if err != nil {
		return err
	}
	return r.fill(ctx, plan)
}

func (r *restorer) expect(plan undelete.Plan, more uint64) {
	r.total, r.Left = more, uint64(plan.Passed)
	for _, level := range plan.Levels {
		r.total += uint64(len(level))
	}
}

// succeeds reports whether what has an entry's name is a directory that can take its contents.
func (r *restorer) succeeds(e *pb.TrashEntry, now Attr) bool {
	if !undelete.IsDir(e) || !now.IsDir() {
		return false
	}
	r.successors[e.Inode] = now.Inode
	r.total--
	return true
}

// makeWay restores the directories above a path, except where their names exist again.
func (r *restorer) makeWay(ctx context.Context, target string, dirs []*pb.TrashEntry) error {
	parts := components(target)
	for _, dir := range dirs {
		name := "/" + strings.Join(parts[:max(len(parts)+int(dir.Depth), 0)], "/")
		r.total++
		if err := r.restoreAs(ctx, dir, name); proto.KindOf(err) == proto.Exists {
			r.total--
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (r *restorer) restoreAs(ctx context.Context, e *pb.TrashEntry, name string) error {
	at, err := r.c.resolve(ctx, name, noFollow)
	switch {
	case err != nil:
		return pathError("restore", name, err)
	case at.exists:
		return proto.E(proto.Exists, "restore", name, neverOverwrites)
	}
	item := &pb.UntrashItem{Inode: e.Inode, Sequence: e.Sequence, Parent: uint64(at.parent), Name: []byte(at.name)}
	failures, err := r.send(ctx, []*pb.UntrashItem{item})
	if err != nil {
		return err
	}
	return restoreError(name, failures[0])
}

// fill restores one level at a time, so that directories come before their entries.
func (r *restorer) fill(ctx context.Context, plan undelete.Plan) error {
	for _, level := range plan.Levels {
		level = slices.DeleteFunc(level, func(e *pb.TrashEntry) bool {
			if r.failed[e.Parent] && undelete.IsDir(e) {
				r.failed[e.Inode] = true
			}
			return r.failed[e.Parent]
		})
		for batch := range slices.Chunk(level, untrashBatch) {
			if err := r.fillBatch(ctx, batch); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *restorer) fillBatch(ctx context.Context, batch []*pb.TrashEntry) error {
	items := make([]*pb.UntrashItem, len(batch))
	for i, e := range batch {
		items[i] = &pb.UntrashItem{Inode: e.Inode, Sequence: e.Sequence, Parent: e.Parent, Name: undelete.Name(e), Refill: e.ParentRemoved}
		if successor, ok := r.successors[e.Parent]; ok {
			items[i].Parent, items[i].Refill = uint64(successor), false
		}
	}
	failures, err := r.send(ctx, items)
	for i, failure := range failures {
		refusal := restoreError(string(batch[i].Path), failure)
		if proto.KindOf(refusal) == proto.Exists { // the newer one stays
			if undelete.IsDir(batch[i]) {
				now, gone := r.c.Lookup(ctx, r.c.cred, proto.InodeID(items[i].Parent), string(items[i].Name))
				r.failed[batch[i].Inode] = gone != nil || !r.succeeds(batch[i], now)
			}
			continue
		}
		if r.refusal = cmp.Or(r.refusal, refusal); refusal != nil && undelete.IsDir(batch[i]) {
			r.failed[batch[i].Inode] = true
		}
		if kind := proto.KindOf(refusal); kind == proto.QuotaExceeded || kind == proto.NoSpace {
			err = cmp.Or(err, refusal)
		}
	}
	return err
}

func (r *restorer) send(ctx context.Context, items []*pb.UntrashItem) ([]*pb.Failure, error) {
	reply, err := session.Call(ctx, r.c.sessions, r.c.cred, "restore", r.name, func(ctx context.Context, who *pb.Caller) (*pb.UntrashReply, error) {
		return pb.NewTrashClient(r.c.conn).Untrash(ctx, &pb.UntrashRequest{Caller: who, Items: items})
	})
	if err != nil {
		return nil, err
	}
	if len(reply.Failures) != len(items) {
		return nil, r.fail(proto.IO, "the master's reply is malformed")
	}
	for _, failure := range reply.Failures {
		if failure.GetKind() == uint32(proto.OK) {
			r.Names++
		}
	}
	if r.opts.Progress != nil {
		r.opts.Progress(r.Names, r.total)
	}
	return reply.Failures, nil
}

func restoreError(name string, failure *pb.Failure) error {
	switch kind := proto.Kind(failure.GetKind()); kind {
	case proto.OK:
		return nil
	case proto.CrossDevice:
		return proto.E(kind, "restore", name, "it can only return to its own volume, where its other hard links are; if that volume was removed, restore its root directory with --to")
	default:
		return proto.E(kind, "restore", name, failure.Detail)
	}
}
