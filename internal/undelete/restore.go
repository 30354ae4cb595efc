package undelete

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// untrashBatch is the most entries that the master restores in one call.
const untrashBatch = 1024

// Options, Omission and Restored are described at the types of package client that they mirror.
type (
	Options struct {
		At       time.Time
		To       string
		Progress func(restored, total uint64)
		Confirm  func(entries []Entry) bool
		Omitted  func(Omission)
		Preview  func(entry Entry, to string)
	}
	Omission struct {
		Path, Reason string
		Missing      bool
	}
	Restored struct{ Names, Left uint64 }
)

// Restore does what client.RestoreTrash describes.
func Restore(ctx context.Context, tree Tree, name string, opts Options) (Restored, error) {
	r := &restorer{
		tree: tree, name: name, opts: opts, job: rand.Uint32(),
		failed: map[uint64]bool{}, successors: map[uint64]uint64{}, imagined: map[string]bool{},
	}
	err := r.run(ctx)
	r.Left += r.total - r.Names
	if err == nil && r.refusal == nil && r.Names == 0 {
		err = r.fail(proto.Exists, neverOverwrites)
	}
	return r.Restored, cmp.Or(err, r.refusal)
}

const neverOverwrites = "a restore never overwrites; give it a name that is free with --to"

// restorer is one run of Restore.
type restorer struct {
	Restored
	tree Tree
	name string
	opts Options
	job  uint32

	place   *pb.TrashPlace
	path    string // name, resolved
	entries []Entry
	gaps    []Gap
	setting *pb.TrashSetting

	total      uint64
	failed     map[uint64]bool   // inodes that have not come back
	successors map[uint64]uint64 // of directories whose names exist again
	imagined   map[string]bool   // the directories that a dry run has not made
	refusal    error             // about the first name that is missing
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
	trash := New(r.path, r.entries, r.gaps, r.opts.At, func(dir string) (map[string]File, error) {
		return r.tree.List(ctx, dir)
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

// load lists the gaps after the entries, so that an entry that is dropped meanwhile is in one of
// them.
func (r *restorer) load(ctx context.Context) (err error) {
	if r.place, err = r.tree.Place(ctx, r.name); err != nil {
		return restate(err, "restore", r.name)
	}
	r.path = path.Join(r.tree.Top(), string(r.place.Path))
	last, err := eachPage(ctx, r.tree, r.name, r.place, false, func(page *pb.ListTrashReply) error {
		r.entries = append(r.entries, page.Entries...)
		return nil
	})
	if err != nil {
		return err
	}
	r.setting = last.GetSetting()
	_, err = eachPage(ctx, r.tree, r.name, r.place, true, func(page *pb.ListTrashReply) error {
		r.gaps = append(r.gaps, page.Gaps...)
		return nil
	})
	return err
}

func (r *restorer) explainNothing(plan Plan) error {
	isEmpty := !slices.ContainsFunc(r.entries, func(e Entry) bool { return e.Depth >= 0 })
	if isEmpty && r.setting.GetKeepNs() == 0 {
		return r.fail(proto.NotFound, "the trash is off here")
	}
	r.reportOmissions(plan)
	switch {
	case isEmpty:
		return r.fail(proto.NotFound, "it is not in the trash")
	case slices.ContainsFunc(r.entries, func(e Entry) bool { return e.Stranded && e.Depth == 1 }):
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
func (r *restorer) restoreRoot(ctx context.Context, trash *Trash, root Entry) error {
	target, way := r.opts.To, []Entry(nil)
	if target == "" {
		target, way = r.path, trash.Above(root)
	}
	now, isDir, gone := r.tree.Lstat(ctx, target)
	if gone == nil {
		if r.opts.To != "" || !IsDir(root) || !isDir {
			return proto.E(proto.Exists, "restore", target, neverOverwrites)
		}
		r.successors[root.Inode] = now
		plan := trash.Contents(root, true)
		if err := r.prepare(ctx, plan, nil, target); err != nil {
			return err
		}
		return r.fill(ctx, plan)
	}

	plan, outer := trash.Contents(root, false), append(way, root)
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

// journalsOf returns the journals that a file needs if it is a database. They are beside the path,
// so its listing does not have them.
func (r *restorer) journalsOf(ctx context.Context, db Entry) (journals []Entry, err error) {
	if IsDir(db) {
		return nil, nil
	}
	for _, suffix := range JournalSuffixes {
		var versions []Entry
		_, err := List(ctx, r.tree, r.path+suffix, func(e Entry) error {
			if e.Depth == 0 && e.Parent == db.Parent && !IsDir(e) && string(e.Path) == string(db.Path)+suffix {
				versions = append(versions, e)
			}
			return nil
		})
		if err != nil && proto.KindOf(err) != proto.NameTooLong {
			return nil, err
		}
		if e := JournalOf(db, versions); e != nil {
			journals = append(journals, e)
		}
	}
	return journals, nil
}

// prepare makes the checks that precede any change. The outer entries, and those of the plan whose
// directories are not alive, go to target.
func (r *restorer) prepare(ctx context.Context, plan Plan, outer []Entry, target string) error {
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
	return nil
}

// checkQuota asks whether the quotas have room for all entries together.
func (r *restorer) checkQuota(ctx context.Context, entries []Entry, target string) error {
	if len(entries) == 0 {
		return nil
	}
	dir, isDir, err := r.tree.Lstat(ctx, target+"/")
	for !isDir && path.Dir(target) != target {
		target = path.Dir(target)
		dir, isDir, err = r.tree.Lstat(ctx, target+"/")
	}
	if err != nil {
		return nil // the directory is above the tree's top, so the restore will say what is wrong
	}
	_, err = r.call(ctx, &pb.UntrashRequest{Needs: Needs(entries, dir, r.opts.To != "")})
	return err
}

func (r *restorer) call(ctx context.Context, req *pb.UntrashRequest) (*pb.UntrashReply, error) {
	req.Place, req.Job = r.place, r.job
	return r.tree.Untrash(ctx, r.name, req, r.opts.Preview != nil)
}

func (r *restorer) reportOmissions(plan Plan) {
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
func (r *restorer) makeWay(ctx context.Context, outer []Entry) error {
	parts := strings.Split(r.path, "/")[1:]
	above := func(depth int32) string { return "/" + strings.Join(parts[:max(len(parts)+int(depth), 0)], "/") }
	if outer[0].Stranded && r.opts.Preview != nil {
		r.imagined[above(outer[0].Depth-1)] = true
	} else if outer[0].Stranded {
		if err := r.tree.MkdirAll(ctx, above(outer[0].Depth-1), 0o700); err != nil {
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

func (r *restorer) restoreAs(ctx context.Context, e Entry, name string) error {
	dir, base := path.Split(strings.TrimRight(name, "/"))
	item := &pb.UntrashItem{Inode: e.Inode, Sequence: e.Sequence, Name: []byte(base)}
	if !r.imagined[path.Clean(dir)] {
		_, _, err := r.tree.Lstat(ctx, name)
		if err == nil {
			return proto.E(proto.Exists, "restore", name, neverOverwrites)
		} else if proto.KindOf(err) == proto.NotFound {
			item.Parent, _, err = r.tree.Lstat(ctx, dir+".")
		}
		if err != nil {
			return restate(err, "restore", name)
		}
	}
	failures, err := r.send(ctx, []*pb.UntrashItem{item}, []Entry{e}, []string{name})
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
func (r *restorer) fill(ctx context.Context, plan Plan) error {
	for _, level := range plan.Levels {
		level = slices.DeleteFunc(level, func(e Entry) bool {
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

func (r *restorer) fillBatch(ctx context.Context, batch []Entry, remade map[Entry]bool) error {
	items, names := make([]*pb.UntrashItem, len(batch)), make([]string, len(batch))
	for i, e := range batch {
		items[i] = &pb.UntrashItem{Inode: e.Inode, Sequence: e.Sequence, Parent: e.Parent, Name: Name(e), Refill: e.ParentRemoved}
		if successor, ok := r.successors[e.Parent]; ok {
			items[i].Parent, items[i].Refill = successor, false
		}
		if names[i] = string(e.Path); r.opts.To != "" {
			names[i] = strings.TrimRight(r.opts.To, "/") + strings.TrimPrefix(names[i], r.path)
		}
	}
	failures, err := r.send(ctx, items, batch, names)
	for i, failure := range failures {
		e := batch[i]
		kind, detail := explainRefusal(failure)
		if kind == proto.OK || remade[e] && r.adoptSuccessor(ctx, e, names[i]) {
			continue
		}
		r.failed[e.Inode] = true
		if r.miss(string(e.Path), kind, detail); err == nil && (kind == proto.QuotaExceeded || kind == proto.NoSpace) {
			err = proto.E(kind, "restore", string(e.Path), detail)
		}
	}
	return err
}

// adoptSuccessor reports whether a directory's name belongs to another one, which takes its
// contents.
func (r *restorer) adoptSuccessor(ctx context.Context, e Entry, name string) bool {
	now, isDir, _ := r.tree.Lstat(ctx, name)
	if isDir {
		r.successors[e.Inode] = now
		r.total--
	}
	return isDir
}

// send restores items, which are to give some entries some names.
func (r *restorer) send(ctx context.Context, items []*pb.UntrashItem, entries []Entry, names []string) ([]*pb.Failure, error) {
	reply, err := r.call(ctx, &pb.UntrashRequest{Items: items})
	if err != nil {
		return nil, err
	}
	if len(reply.Failures) != len(items) {
		return nil, r.fail(proto.IO, "the master's reply is malformed")
	}
	for i := range items {
		name := path.Clean(names[i])
		if r.imagined[path.Dir(name)] { // the master cannot judge it without its directory
			reply.Failures[i] = nil
		}
		if reply.Failures[i].GetKind() != uint32(proto.OK) {
			continue
		}
		if r.Names++; r.opts.Preview != nil {
			r.imagined[name] = IsDir(entries[i])
			r.opts.Preview(entries[i], name)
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
