package client

import (
	"cmp"
	"context"
	"fmt"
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

// RestoreOptions modify RestoreTrash.
type RestoreOptions struct {
	At       time.Time // restore what existed then; zero: undo the last removal
	To       string    // a new name, in the same volume; empty: the old one
	Progress func(restored, total uint64)

	// Confirm is asked, before anything changes, whether these entries may go into a directory that
	// has files. One of them could be a stale journal or lock of those. Nil answers no.
	Confirm func(entries []*pb.TrashEntry) bool
	// Omitted, unless it is nil, is told what the restore does not bring back.
	Omitted func(Omission)
}

// Omission is something that RestoreTrash has not brought back.
type Omission struct {
	Path   string // a name, or the directory of names that are not known
	Reason string
	// Missing says that the restored tree is incomplete without it. Otherwise it is a remark, such as
	// about a journal that was left out on purpose.
	Missing bool
}

// Restored is the outcome of RestoreTrash.
type Restored struct {
	Names uint64
	Left  uint64 // entries below the path that are still in the trash
}

// RestoreTrash brings back a removed file or tree, with the directories on the way to it. For a
// directory that exists, it brings back what has been removed from it, or from an earlier directory
// of that name. If that directory has files, it fails with NotEmpty unless opts.Confirm agrees.
//
// It changes nothing if the quotas lack room. Otherwise it restores what it can, and fails if anything
// is missing: with Exists if a name is taken, since it never replaces one, with NotFound if the trash
// no longer has it, or with the master's refusal. Calling it again restores the rest.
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

	path    string // name, resolved
	entries []*pb.TrashEntry
	gaps    []*pb.TrashGap
	setting *pb.TrashSetting
	level   proto.FeatureLevel // 0: the master does not say

	total      uint64
	failed     map[uint64]bool          // inodes that have not come back
	successors map[uint64]proto.InodeID // of directories whose names exist again
	refusal    error                    // about the first name that is missing
}

func (r *restorer) fail(kind proto.Kind, detail string) error {
	return proto.E(kind, "restore", r.name, detail)
}

func (r *restorer) remark(o Omission) {
	if r.opts.Omitted != nil {
		r.opts.Omitted(o)
	}
}

// miss records a hole in the restored tree.
func (r *restorer) miss(name string, kind proto.Kind, detail string) {
	r.remark(Omission{name, cmp.Or(detail, kind.String()), true})
	if r.refusal == nil {
		r.refusal = proto.E(kind, "restore", name, detail)
	}
}

func (r *restorer) run(ctx context.Context) error {
	if err := r.load(ctx); err != nil {
		return err
	}
	trash := undelete.New(r.path, r.entries, r.gaps, r.opts.At, func(dir string) (map[string]undelete.File, error) {
		return r.listLive(ctx, dir)
	})
	root, plan := trash.Root(), trash.Missing()
	switch {
	case len(plan.Levels) > 0 && r.opts.To == "":
		if err := r.prepare(ctx, plan, nil, r.path); err != nil {
			return err
		}
		return r.fill(ctx, plan)
	case root != nil:
		return r.restoreRoot(ctx, trash, root)
	case len(plan.Levels) > 0:
		return r.fail(proto.Invalid, "only what was removed can get a new name, and this directory exists")
	}
	return r.explainNothing(plan)
}

// load lists the gaps after the entries, so that an entry that is dropped meanwhile is in one of them.
func (r *restorer) load(ctx context.Context) error {
	place, err := r.c.trashPlace(ctx, r.name)
	if err != nil {
		return pathError("restore", r.name, err)
	}
	r.path = r.c.pathFromTop(place.Path)
	last, err := r.c.listTrash(ctx, r.name, place, false, func(page *pb.ListTrashReply) error {
		r.entries = append(r.entries, page.Entries...)
		return nil
	})
	if r.setting, r.level = last.GetSetting(), proto.FeatureLevel(last.GetFeatureLevel()); err != nil || r.level == 0 {
		return err
	}
	_, err = r.c.listTrash(ctx, r.name, place, true, func(page *pb.ListTrashReply) error {
		r.gaps = append(r.gaps, page.Gaps...)
		return nil
	})
	return err
}

func (r *restorer) listLive(ctx context.Context, dir string) (map[string]undelete.File, error) {
	entries, err := r.c.List(ctx, dir)
	files := make(map[string]undelete.File, len(entries))
	for _, e := range entries {
		a := e.Attr
		files[e.Name] = undelete.File{Dir: a.IsDir(), Born: a.Btime.UnixNano(), Modified: a.Mtime.UnixNano(), Changed: a.Ctime.UnixNano()}
	}
	return files, err
}

func (r *restorer) explainNothing(plan undelete.Plan) error {
	isEmpty := !slices.ContainsFunc(r.entries, func(e *pb.TrashEntry) bool { return e.Depth >= 0 })
	if isEmpty && r.setting.GetKeepNs() == 0 {
		return r.fail(proto.NotFound, "the trash is off here")
	}
	r.reportOmissions(plan)
	switch {
	case isEmpty:
		return r.fail(proto.NotFound, "it is not in the trash")
	case slices.ContainsFunc(r.entries, func(e *pb.TrashEntry) bool { return e.Stranded && e.Depth == 1 }):
		return r.fail(proto.NotFound, "this directory is gone for good; restore the names in it one by one")
	case r.refusal != nil && len(plan.Conflicts) == 0:
		return r.refusal
	case len(plan.Withheld) > 0 && len(plan.Conflicts) == 0:
		return r.fail(proto.NotFound, "the trash has only journals, locks and the like, which come back only by name")
	case r.opts.At.IsZero():
		return r.fail(proto.Exists, "the trash has only earlier versions of names that exist; restore one of them with --to")
	}
	return r.fail(proto.NotFound, "nothing in the trash was there at that time and is missing now")
}

// restoreRoot restores the entry of the path itself, and what was in it.
func (r *restorer) restoreRoot(ctx context.Context, trash *undelete.Trash, root *pb.TrashEntry) error {
	target, way := r.opts.To, []*pb.TrashEntry(nil)
	if target == "" {
		target, way = r.path, trash.Above(root)
	}
	now, gone := r.c.Lstat(ctx, target)
	if gone == nil {
		if r.opts.To != "" || !undelete.IsDir(root) || !now.IsDir() {
			return proto.E(proto.Exists, "restore", target, neverOverwrites)
		}
		r.successors[root.Inode] = now.Inode
		plan := trash.Contents(root, true)
		if err := r.prepare(ctx, plan, nil, target); err != nil {
			return err
		}
		return r.fill(ctx, plan)
	}

	plan, outer := trash.Contents(root, false), append(way, root)
	if outer[0].Stranded && r.level < proto.FeatureLevel12 {
		return r.fail(proto.NotSupported, "its directory is gone, and restoring without that needs feature level 12")
	}
	journals, err := r.journalsOf(ctx, root)
	if err == nil {
		err = r.prepare(ctx, plan, slices.Concat(outer, journals), target)
	}
	if err == nil && r.opts.To == "" {
		err = r.makeWay(ctx, outer)
	}
	if err == nil {
		err = r.restoreAs(ctx, root, target)
	}
	for i := 0; err == nil && i < len(journals); i++ {
		err = r.restoreAs(ctx, journals[i], target+string(journals[i].Path[len(root.Path):]))
	}
	if err != nil {
		return err
	}
	return r.fill(ctx, plan)
}

// journalsOf returns the journals that a file needs if it is a database. They are beside the path, so
// its listing does not have them.
func (r *restorer) journalsOf(ctx context.Context, db *pb.TrashEntry) (journals []*pb.TrashEntry, err error) {
	if undelete.IsDir(db) {
		return nil, nil
	}
	for _, suffix := range undelete.JournalSuffixes {
		var versions []*pb.TrashEntry
		_, err := r.c.ListTrash(ctx, r.path+suffix, func(e *pb.TrashEntry) error {
			if e.Depth == 0 && e.Parent == db.Parent && !undelete.IsDir(e) && string(e.Path) == string(db.Path)+suffix {
				versions = append(versions, e)
			}
			return nil
		})
		if err != nil && proto.KindOf(err) != proto.NameTooLong {
			return nil, err
		}
		if e := undelete.JournalOf(db, versions); e != nil {
			journals = append(journals, e)
		}
	}
	return journals, nil
}

// prepare makes the checks that precede any change. The outer entries, and those of the plan whose
// directories are not alive, go to target.
func (r *restorer) prepare(ctx context.Context, plan undelete.Plan, outer []*pb.TrashEntry, target string) error {
	entries := slices.Concat(outer, slices.Concat(plan.Levels...))
	r.total, r.Left = uint64(len(entries)), uint64(plan.Passed)
	if plan.Unconfirmed && (r.opts.Confirm == nil || !r.opts.Confirm(entries)) {
		return r.fail(proto.NotEmpty, "nothing was restored, because a removed name could be a stale journal or lock of the files here; "+
			"restore each name that you want, or confirm all with --yes")
	}
	if err := r.checkQuota(ctx, entries, target); err != nil {
		return err
	}
	r.reportOmissions(plan)
	if r.level < proto.FeatureLevel12 && (len(outer) == 0 || len(plan.Levels) > 0 || undelete.IsDir(outer[len(outer)-1])) {
		r.remark(Omission{Path: r.path, Reason: "below feature level 12, names that have left the trash are not reported"})
	}
	return nil
}

// checkQuota asks whether the quotas have room for all entries together.
func (r *restorer) checkQuota(ctx context.Context, entries []*pb.TrashEntry, target string) error {
	if len(entries) == 0 || r.level == 0 {
		return nil
	}
	dir, err := r.c.Stat(ctx, target)
	for (err != nil || !dir.IsDir()) && path.Dir(target) != target {
		target = path.Dir(target)
		dir, err = r.c.Stat(ctx, target)
	}
	if err != nil {
		return nil // the directory is above the client's root, so the restore will say what is wrong
	}
	needs := undelete.Needs(entries, uint64(dir.Inode), r.opts.To != "")
	_, err = session.Call(ctx, r.c.sessions, r.c.cred, "restore", r.name, func(ctx context.Context, who *pb.Caller) (*pb.UntrashReply, error) {
		return pb.NewTrashClient(r.c.conn).Untrash(ctx, &pb.UntrashRequest{Caller: who, Needs: needs})
	})
	return err
}

func (r *restorer) reportOmissions(plan undelete.Plan) {
	for _, name := range plan.Withheld {
		r.remark(Omission{Path: name, Reason: "left in the trash, because stale journals, locks and git files do harm; to inspect it, restore this path with --to"})
	}
	for _, g := range plan.Gaps {
		names := "some names that were in it are"
		if g.Names == 1 && r.opts.At.IsZero() {
			names = "1 name that was in it is"
		} else if r.opts.At.IsZero() {
			names = fmt.Sprintf("%d names that were in it are", g.Names)
		}
		if g.Forbidden {
			r.miss(string(g.Path), proto.Access, names+" not yours to restore; ask root")
		} else {
			r.miss(string(g.Path), proto.NotFound, names+" gone for good")
		}
	}
	for _, e := range plan.Conflicts {
		r.miss(string(e.Path), proto.Exists, neverOverwrites)
	}
}

// makeWay restores the directories above the last of some entries, except where their names exist
// again. It creates the stand-in for a directory that is gone.
func (r *restorer) makeWay(ctx context.Context, outer []*pb.TrashEntry) error {
	parts := components(r.path)
	above := func(depth int32) string { return "/" + strings.Join(parts[:max(len(parts)+int(depth), 0)], "/") }
	if outer[0].Stranded {
		if err := r.c.MkdirAll(ctx, above(outer[0].Depth-1), 0o700); err != nil {
			return err
		}
	}
	for _, dir := range outer[:len(outer)-1] {
		if err := r.restoreAs(ctx, dir, above(dir.Depth)); proto.KindOf(err) == proto.Exists {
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
	if kind, detail := explainRefusal(failures[0]); kind != proto.OK {
		return proto.E(kind, "restore", name, detail)
	}
	return nil
}

// fill restores one level at a time, so that directories come before their entries, and databases
// before their journals.
func (r *restorer) fill(ctx context.Context, plan undelete.Plan) error {
	for _, level := range plan.Levels {
		level = slices.DeleteFunc(level, func(e *pb.TrashEntry) bool {
			skip := r.failed[e.Parent] || r.failed[plan.Databases[e].GetInode()]
			if skip {
				r.failed[e.Inode] = true
			}
			return skip
		})
		for batch := range slices.Chunk(level, untrashBatch) {
			if err := r.fillBatch(ctx, batch, plan.Remade); err != nil {
				return err
			}
		}
	}
	return nil
}

func (r *restorer) fillBatch(ctx context.Context, batch []*pb.TrashEntry, remade map[*pb.TrashEntry]bool) error {
	items := make([]*pb.UntrashItem, len(batch))
	for i, e := range batch {
		items[i] = &pb.UntrashItem{Inode: e.Inode, Sequence: e.Sequence, Parent: e.Parent, Name: undelete.Name(e), Refill: e.ParentRemoved}
		if successor, ok := r.successors[e.Parent]; ok {
			items[i].Parent, items[i].Refill = uint64(successor), false
		}
	}
	failures, err := r.send(ctx, items)
	for i, failure := range failures {
		e := batch[i]
		kind, detail := explainRefusal(failure)
		if kind == proto.OK || remade[e] && r.adoptSuccessor(ctx, e, items[i]) {
			continue
		}
		r.failed[e.Inode] = true
		if r.miss(string(e.Path), kind, detail); err == nil && (kind == proto.QuotaExceeded || kind == proto.NoSpace) {
			err = proto.E(kind, "restore", string(e.Path), detail)
		}
	}
	return err
}

// adoptSuccessor reports whether a directory's name belongs to another one, which takes its contents.
func (r *restorer) adoptSuccessor(ctx context.Context, e *pb.TrashEntry, item *pb.UntrashItem) bool {
	now, err := r.c.Lookup(ctx, r.c.cred, proto.InodeID(item.Parent), string(item.Name))
	if err != nil || !now.IsDir() {
		return false
	}
	r.successors[e.Inode] = now.Inode
	r.total--
	return true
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

func explainRefusal(failure *pb.Failure) (proto.Kind, string) {
	switch kind := proto.Kind(failure.GetKind()); kind {
	case proto.CrossDevice:
		return kind, "it can only return to its own volume, where its other hard links are; if that volume was removed, restore its root directory with --to"
	case proto.Exists:
		return kind, neverOverwrites
	case proto.NotFound:
		return kind, "it has left the trash meanwhile, or its directory was removed"
	default:
		return kind, failure.GetDetail()
	}
}
