package sim

import (
	"bytes"
	"errors"
	"io"
	"maps"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// named returns the paths that fsck calls lost. The status must count them, and fsck find nothing else.
func (d *disaster) named(m *mount) map[string]bool {
	d.Helper()
	paths, chunks := map[string]bool{}, map[uint64]bool{}
	d.must(second(m.client.Fsck(d.Context(), false, func(f *pb.FsckFinding) {
		if paths[f.Path], chunks[f.Chunk] = true, true; f.Kind != pb.FsckKind_FSCK_LOST || f.Path == "" {
			d.Errorf("fsck: %v", f)
		}
	})))
	status, err := m.client.Status(d.Context())
	if d.must(err); status.Chunks.Missing != uint64(len(chunks)) {
		d.Errorf("the status counts %d missing chunks, and fsck %d", status.Chunks.Missing, len(chunks))
	}
	return paths
}

// wantTrue fails unless every chunk of a file has the wanted bytes, or fails to read while the file is
// named. It reports whether the whole file could be read.
func (d *disaster) wantTrue(m *mount, path string, want []byte, named map[string]bool) (whole bool) {
	d.Helper()
	f, err := m.client.OpenFile(d.Context(), path, unix.O_RDONLY, 0)
	d.must(err)
	defer f.Close()
	whole = true
	for off := 0; off <= len(want); off += chunkSize {
		got := make([]byte, min(chunkSize, len(want)+1-off))
		n, err := f.ReadAt(got, int64(off))
		if err != nil && err != io.EOF {
			if whole = false; !named[path] || proto.KindOf(err).Errno() != unix.EIO {
				d.Errorf("%s (named: %v): %v", path, named[path], err)
			}
		} else if !bytes.Equal(got[:n], want[off:min(off+chunkSize, len(want))]) {
			d.Errorf("%s has other bytes than at the backup from %d on, %d of them zeros", path, off, bytes.Count(got[:n], []byte{0}))
		}
	}
	if whole && named[path] {
		d.Errorf("%s is named, but whole", path)
	}
	return whole
}

// accept gives the files back that changed after the backup.
func (d *disaster) accept() {
	d.Helper()
	d.await("out of safe mode", func(s *pb.StatusReply) bool {
		return !s.SafeMode && !slices.ContainsFunc(s.Nodes, (*pb.NodeStatus).GetReporting)
	})
	d.visit(func(m *mount) {
		d.must(second(m.client.FsckWith(d.Context(), &pb.FsckRequest{Accept: true}, func(*pb.FsckFinding) {})))
	})
}

// edited is a file of two chunks that is open for a change.
type edited struct {
	*disaster
	user *mount
	f    *client.File
}

const editedSize = chunkSize + 300_000

func (e edited) put(n int, off int64) { e.write(e.f, 'n', n, off) }
func (e edited) cut(size uint64)      { e.truncate(e.user, e.f, size) }
func (e edited) punch(off, n int64)   { e.must(e.f.PunchHole(e.Context(), off, n)) }

// reflinkFrom replaces the file's chunks by those of another.
func (e edited) reflinkFrom(path string) {
	other, err := e.user.client.OpenFile(e.Context(), path, unix.O_RDONLY, 0)
	e.must(err)
	e.cut(0)
	e.must(errors.Join(second(other.CopyRange(e.Context(), e.f, 0, 0, editedSize)), other.Close()))
}

// edits are what may happen to a file before and after a backup. The harmless ones leave it readable.
var edits = map[string]struct {
	before, after func(edited)
	harmless      bool
}{
	"untouched":              {harmless: true},
	"overwritten before":     {before: func(e edited) { e.put(100, 5) }, harmless: true},
	"truncated before":       {before: func(e edited) { e.put(100, chunkSize+5); e.cut(chunkSize + 200_000) }, harmless: true},
	"sparse":                 {before: func(e edited) { e.cut(chunkSize); e.cut(editedSize); e.put(50, chunkSize) }, harmless: true},
	"appended":               {after: func(e edited) { e.put(100, editedSize); e.put(chunkSize, editedSize+100) }, harmless: true},
	"appended over a tail":   {before: func(e edited) { e.cut(editedSize - 100) }, after: func(e edited) { e.put(500, editedSize-100) }, harmless: true},
	"append rewritten":       {before: func(e edited) { e.put(100, chunkSize+5) }, after: func(e edited) { e.put(100, editedSize); e.must(e.f.Sync(e.Context())); e.put(100, editedSize) }, harmless: true},
	"overwritten":            {after: func(e edited) { e.put(100, 5) }},
	"overwritten and longer": {after: func(e edited) { e.put(chunkSize, chunkSize/2) }},
	"truncated":              {after: func(e edited) { e.cut(chunkSize + 1000) }},
	"truncated a little":     {after: func(e edited) { e.cut(editedSize - 50_000) }},
	"regrown":                {after: func(e edited) { e.cut(chunkSize + 1000); e.cut(editedSize) }},
	"truncated and appended": {after: func(e edited) { e.cut(chunkSize + 4096); time.Sleep(10 * time.Second); e.put(400_000, chunkSize+4096) }},
	"punched":                {after: func(e edited) { e.punch(4096, 8192) }},
	"hole filled":            {before: func(e edited) { e.punch(4096, 8192) }, after: func(e edited) { e.put(100, 5000) }},
	"sparse end filled":      {before: func(e edited) { e.cut(chunkSize); e.cut(editedSize); e.put(50, chunkSize) }, after: func(e edited) { e.put(400_000, chunkSize+50) }},
	"rewritten":              {after: func(e edited) { e.cut(0); e.put(chunkSize+1000, 0) }},
	"reflinked over":         {after: func(e edited) { e.reflinkFrom("/overwritten before"); e.put(100, editedSize) }},
}

// editAll keeps the files open, and syncs nothing.
func (d *disaster) editAll(user *mount, files map[string]*client.File, after bool) {
	for _, name := range slices.Sorted(maps.Keys(edits)) {
		edit := edits[name].before
		if after {
			edit = edits[name].after
		}
		if edit != nil {
			edit(edited{d, user, files[name]})
		}
	}
}

// G1: after a restore, every file has the bytes of the backup, or fails to read and is named.
func TestRestoreGivesTrueBytesOrAName(t *testing.T) {
	testsize.Long(t)
	plain, coded := proto.Policy{Replicas: 3}, proto.Policy{Data: 2, Parity: 2}
	type step func(d *disaster, user *mount)
	convert := func(p proto.Policy) step {
		return func(d *disaster, user *mount) {
			d.must(second(user.client.SetPolicy(d.Context(), "/", &p, true)))
			d.await("converted", func(s *pb.StatusReply) bool {
				return s.Policies.Converting.Chunks == 0 && p.Coded() == (s.Chunks.Coding.GetCoded() > 0)
			})
		}
	}
	snapshot := func(d *disaster, user *mount) { d.takeSnapshot(user) }
	forget := func(d *disaster, user *mount) { d.deleteSnapshots(user, 0) }
	move := func(d *disaster, user *mount) {
		for node := range uint32(2) {
			d.must(second(user.client.Operate(d.Context(), &pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: node + 1, On: true})))
		}
		d.await("moved", func(s *pb.StatusReply) bool { return s.Nodes[0].Chunks+s.Nodes[1].Chunks == 0 })
	}
	restart := func(d *disaster, _ *mount) {
		for _, m := range d.c.chunks {
			m.kill()
			m.start()
		}
		d.awaitHealed(chunkServers)
	}
	single := convert(proto.Policy{Replicas: 1, MinReplicas: 1})
	for name, test := range map[string]struct {
		first, afterBackup, last []step
		late                     bool // all chunkservers are written off, and return
	}{
		"at once":               {},
		"moved":                 {first: []step{single}, last: []step{move}},
		"restarted":             {afterBackup: []step{restart}, last: []step{restart}},
		"encoded afterwards":    {last: []step{convert(coded)}},
		"decoded afterwards":    {first: []step{convert(coded)}, last: []step{convert(coded), convert(plain)}},
		"snapshot kept":         {first: []step{snapshot}},
		"snapshot deleted":      {first: []step{snapshot}, afterBackup: []step{forget}},
		"snapshots came and go": {afterBackup: []step{snapshot}, last: []step{snapshot, forget}},
		"late":                  {afterBackup: []step{snapshot}, last: []step{forget}, late: true},
	} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				d, user := newDisaster(s, 1), s.mount()
				take := func(steps []step) {
					for _, step := range steps {
						step(d, user)
					}
				}
				files, want := map[string]*client.File{}, map[string][]byte{}
				for name := range edits {
					f, err := user.client.OpenFile(s.Context(), "/"+name, unix.O_CREAT|unix.O_RDWR, 0o666)
					s.must(err)
					s.write(f, 'o', editedSize, 0)
					s.must(f.Sync(s.Context()))
					files[name] = f
				}
				take(test.first)
				d.editAll(user, files, false)
				for name := range edits {
					want[name] = d.readFile(user, "/"+name)
				}
				d.saveBackup(user)
				take(test.afterBackup)
				d.editAll(user, files, true)
				for _, f := range files {
					s.must(errors.Join(f.Sync(s.Context()), f.Close()))
				}
				take(test.last)
				if test.late {
					time.Sleep(5 * time.Second) // for the deletion of freed chunks
				}
				user.lose(d.c)

				absent := 0
				if test.late {
					absent = chunkServers
				}
				for _, m := range d.c.chunks[:absent] {
					m.kill()
				}
				d.restore()
				d.finishRestore(absent)
				for _, m := range d.c.chunks[:absent] {
					m.start()
				}
				d.awaitHealed(chunkServers)
				d.checkEdits(want)
			})
		})
	}
}

// checkEdits also deletes or rewrites the named files, which must leave nothing to report.
func (d *disaster) checkEdits(want map[string][]byte) {
	d.Helper()
	user := d.mount()
	named := d.named(user)
	for i, name := range slices.Sorted(maps.Keys(edits)) {
		path := "/" + name
		for _, snapshot := range d.backedUp {
			whole := d.wantTrue(user, "/.snapshots/"+snapshot+path, bytes.Repeat([]byte{'o'}, editedSize), named)
			if !whole && slices.Contains(d.snapshots, snapshot) {
				d.Errorf("%s is lost in a snapshot that was kept", path)
			}
		}
		switch {
		case d.wantTrue(user, path, want[name], named):
		case edits[name].harmless, edits[name].before == nil && len(d.backedUp) > 0 && len(d.snapshots) > 0:
			d.Errorf("%s is lost", path)
		case i%2 == 0:
			d.must(user.client.Unlink(d.Context(), root, proto.RootInode, name))
		default:
			d.must(user.client.OS(d.Context()).WriteFile(path, []byte("anew"), 0o666))
			d.wantTrue(user, path, []byte("anew"), nil)
		}
	}
	d.snapshots = d.backedUp
	d.deleteSnapshots(user, 0)
	time.Sleep(30 * time.Second)
	if left := d.named(user); len(left) > 0 {
		d.Errorf("still named: %v", left)
	}
}

// A master's whole directory lacks nothing, not even the commit of a write that was under way.
func TestRestoreOfAWholeDirectoryNamesNothing(t *testing.T) {
	stage(t, func(s *scene) {
		d, user := newDisaster(s, 1), s.mount()
		f := s.log(user, 3)
		d.saveBackup(user)
		s.write(f, 'b', 10, 0)
		s.must(f.SyncData(s.Context()))
		d.c.master.kill()
		user.lose(d.c)
		d.copyMaster()
		d.restore()
		d.c.master.start()
		d.finishRestore(0)
		d.awaitHealed(chunkServers)
		d.visit(func(m *mount) {
			if named := d.named(m); len(named) > 0 {
				t.Errorf("named: %v", named)
			}
		})
	})
}

// Replicas have no histories below feature level 17, but a trim has left this one too short.
func TestRestoreNamesAShortReplicaWithoutAHistory(t *testing.T) {
	stageAt(t, proto.OldestLevel, func(s *scene) {
		d, user := newDisaster(s, 1), s.mount()
		f := s.closedFile(user, "f", 100_000)
		s.closedFile(user, "untouched", 100_000)
		want := d.readFile(user, "/f")
		d.saveBackup(user)
		s.truncate(user, f, 1000)
		time.Sleep(20 * time.Second)
		user.lose(d.c)
		d.restore()
		d.finishRestore(0)
		d.awaitHealed(chunkServers)
		d.visit(func(m *mount) {
			named := d.named(m)
			if d.wantTrue(m, "/f", want, named) || !d.wantTrue(m, "/untouched", want, named) {
				t.Errorf("named: %v", named)
			}
		})
	})
}
