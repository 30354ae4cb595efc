package sim

import (
	"bytes"
	"cmp"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/meta/backup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

var restoresFlag = flag.Int("restores", 8, "so many seeds of TestRestore")

// Every byte that is written to a file is its tag, or after the backup its tag plus later.
const later = 0x80

type taggedFile struct {
	name    string
	ino     proto.InodeID
	tag     byte
	data    []byte // when it was created
	current []byte // its first len(data) bytes now, unless it was cut
	cut     bool   // truncated or deleted after the backup
	deleted bool
}

// disaster is a cluster that loses its master's disk.
type disaster struct {
	*scene
	random *rand.Rand
	tags   byte
	files  []*taggedFile   // in the backup
	issued map[uint64]bool // inode ids of all histories
	source *disk.Mem       // has the backup at /source

	snapshots []string // that exist, oldest first
	taken     int
	backedUp  []string // the snapshots in the backup
}

func newDisaster(s *scene, seed uint64) *disaster {
	return &disaster{scene: s, random: rand.New(rand.NewPCG(seed, 3)), issued: map[uint64]bool{}}
}

// visit runs use with a client of its own.
func (d *disaster) visit(use func(m *mount)) {
	d.Helper()
	m, err := d.c.visitor("visitor")
	d.must(err)
	defer m.close()
	use(m)
}

func (d *disaster) await(what string, done func(*pb.StatusReply) bool) (status *pb.StatusReply) {
	d.Helper()
	d.visit(func(m *mount) {
		for began := time.Now(); ; time.Sleep(time.Second) {
			var err error
			status, err = m.client.Status(d.Context())
			if d.must(err); done(status) {
				return
			} else if time.Since(began) > healTime {
				d.Fatalf("not %s: %v", what, status)
			}
		}
	})
	return status
}

// awaitHealed waits until so many chunkservers are alive and repair has nothing to do.
func (d *disaster) awaitHealed(servers int) *pb.StatusReply {
	d.Helper()
	time.Sleep(2 * leaseTime)
	return d.await("healed", func(s *pb.StatusReply) bool {
		alive := slices.DeleteFunc(slices.Clone(s.Nodes), func(n *pb.NodeStatus) bool { return !n.Alive || n.Reporting || n.ToMove > 0 })
		return len(alive) == servers && !s.SafeMode && s.Chunks.UnderReplicated+s.Repair.GetWaiting()+s.Repair.GetActive() == 0
	})
}

func (d *disaster) create(m *mount) *taggedFile {
	d.Helper()
	d.tags++
	file := &taggedFile{name: fmt.Sprint("f", d.tags), tag: d.tags}
	f, err := m.client.CreateInode(d.Context(), root, proto.RootInode, file.name, 0o666, unix.O_RDWR)
	d.must(err)
	if file.ino = f.Inode(); d.issued[uint64(file.ino)] {
		d.Errorf("inode %v was issued again", file.ino)
	}
	d.issued[uint64(file.ino)] = true
	for _, off := range oneOf(d.random, []int{0}, []int{0}, []int{0, chunkSize}) {
		n := 1000 + d.random.IntN(9000)
		d.write(f, file.tag, n, int64(off))
		file.data = slices.Concat(file.data, make([]byte, off-len(file.data)), bytes.Repeat([]byte{file.tag}, n))
	}
	d.must(errors.Join(f.Sync(d.Context()), f.Close(), m.client.SyncDir(d.Context(), proto.RootInode)))
	file.current = slices.Clone(file.data)
	return file
}

func (d *disaster) backUp(m *mount) {
	d.Helper()
	if d.random.IntN(2) != 0 {
		d.saveBackup(m)
		return
	}
	d.backedUp = slices.Clone(d.snapshots)
	time.Sleep(100 * time.Millisecond) // unlike a backup, a copy does not wait for the log position to spread
	d.copyMaster()
}

func (d *disaster) saveBackup(m *mount) {
	d.Helper()
	d.backedUp, d.source = slices.Clone(d.snapshots), disk.NewMem()
	_, err := backup.Save(d.source, "/source", func(w io.Writer) error { return m.client.Backup(d.Context(), w) })
	d.must(err)
}

// copyMaster takes the master's directory as the backup.
func (d *disaster) copyMaster() {
	d.Helper()
	d.source = d.c.master.copyDisk(d.random.Uint64())
	if _, err := d.source.Stat("/source"); err == nil { // of an earlier restore
		d.must(d.source.Rename("/source", fmt.Sprint("/source-", d.random.Uint64())))
	}
	d.must(d.source.Rename("/master", "/source"))
	d.must(d.source.SyncDir("/"))
}

// change touches a file of the backup.
func (d *disaster) change(m *mount, file *taggedFile) {
	d.Helper()
	if file.deleted {
		return
	}
	f := d.open(m, file.ino)
	switch d.random.IntN(8) {
	case 0, 1, 2:
		off := oneOf(d.random, d.random.IntN(500), len(file.data)-500)
		d.write(f, file.tag+later, 500, int64(off))
		copy(file.current[off:], bytes.Repeat([]byte{file.tag + later}, 500))
	case 3, 4, 5:
		d.write(f, file.tag+later, 5000, int64(len(file.data)))
	case 6:
		d.truncate(m, f, oneOf[uint64](d.random, 0, 500))
		file.cut = true
	case 7:
		d.must(m.client.Unlink(d.Context(), root, proto.RootInode, file.name))
		file.cut, file.deleted = true, true
	}
	d.must(errors.Join(f.Sync(d.Context()), f.Close()))
}

// restore replaces the master's disk, which it returns.
func (d *disaster) restore() (replaced *disk.Mem) {
	d.Helper()
	fresh := d.source.CrashClone(0)
	_, err := backup.Restore(backup.RestoreOptions{FS: fresh, Source: "/source", Dir: "/master", Now: time.Now()})
	d.must(err)
	replaced = d.c.master.copyDisk(0)
	d.c.master.restoreDisk(fresh.CrashClone(d.random.Uint64()))
	return replaced
}

// finishRestore writes off as many chunkservers as are absent.
func (d *disaster) finishRestore(absent int) {
	d.Helper()
	d.visit(func(m *mount) {
		d.await("restored", func(s *pb.StatusReply) bool {
			if waiting := s.Restore.Waiting; len(waiting) == absent && absent > 0 && s.UptimeSeconds > 15 {
				d.must(m.client.WriteOff(d.Context(), waiting...))
			}
			return s.Restore.Pending == ""
		})
	})
}

// check reads every file of the backup, and those that were created after the restore.
func (d *disaster) check(created []*taggedFile) {
	d.Helper()
	d.visit(func(m *mount) {
		named := d.named(m)
		entries, err := m.client.List(d.Context(), "/")
		if d.must(err); len(entries) != len(d.files)+len(created) {
			d.Errorf("%d names, want %d and %d", len(entries), len(d.files), len(created))
		}
		for _, file := range slices.Concat(d.files, created) {
			if !d.wantTrue(m, "/"+file.name, file.data, named) && !file.cut && bytes.Equal(file.current, file.data) {
				d.Errorf("%s is lost", file.name)
			}
		}
		d.checkSnapshots(m, named)
	})
}

// checkAccepted expects the newest bytes in the named files that were only overwritten or appended to.
func (d *disaster) checkAccepted() {
	d.Helper()
	d.visit(func(m *mount) {
		named := d.named(m)
		d.accept()
		for _, file := range d.files {
			if named["/"+file.name] && !file.cut && !bytes.Equal(d.readFile(m, "/"+file.name), file.current) {
				d.Errorf("%s lacks its newest bytes", file.name)
			}
		}
	})
}

// replicaNames adds the replicas in a machine's subdirectories to names, in service or quarantined.
// A clone goes by its tag, because a restore changes its id.
func (d *disaster) replicaNames(m *machine, names map[string]bool) {
	d.Helper()
	on := m.view(nil).disk
	dirs, err := on.ReadDir("/disk")
	d.must(err)
	for _, dir := range dirs {
		files, _ := on.ReadDir("/disk/" + dir.Name()) // some are not directories
		for _, f := range files {
			if name, _, suffixed := strings.Cut(f.Name(), "."); !suffixed || dir.Name() == "quarantine" {
				names[cmp.Or(d.tagIn(on, "/disk/"+dir.Name()+"/"+f.Name()), name)] = true
			}
		}
	}
}

func (d *disaster) allReplicaNames() map[string]bool {
	names := map[string]bool{}
	for _, m := range d.c.chunks {
		d.replicaNames(m, names)
	}
	return names
}

// moveOn changes files and their placement after the backup.
func (d *disaster) moveOn(m *mount) {
	d.Helper()
	newcomer := d.c.machine("chunk9", d.c.openChunkServer)
	d.c.chunks = append(d.c.chunks, newcomer)
	newcomer.start()
	dead := oneOf(d.random, d.c.chunks[:chunkServers]...)
	dead.kill()
	busy := oneOf(d.random, d.files...)
	for range 6 {
		d.round(m)
		d.change(m, busy)
		d.change(m, oneOf(d.random, d.files...))
		d.create(m)
	}
	d.deleteSnapshots(m, d.random.IntN(2))
	d.awaitHealed(chunkServers)
	dead.start()
	time.Sleep(time.Second)
	for _, node := range d.random.Perm(chunkServers)[:d.random.IntN(4)] {
		_, err := m.client.Operate(d.Context(), &pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: uint32(node + 1), On: true})
		d.must(err)
	}
	time.Sleep(oneOf(d.random, upTo(d.random, time.Second), time.Minute)) // moves may be in progress
	d.create(m)
}

// cutPower hits the master and chunkservers around the steps of the reconciliation.
func (d *disaster) cutPower(servers []*machine) {
	for range d.random.IntN(3) {
		time.Sleep(oneOf(d.random, 0, leaseTime) + upTo(d.random, 400*time.Millisecond))
		m := oneOf(d.random, d.c.master, oneOf(d.random, servers...))
		m.lose(d.random.Uint64())
		m.power(d.random)
	}
}

// G1, G10: a restore gives each file as it was, or names it if it has changed since. It deletes nothing.
func TestRestore(t *testing.T) {
	for i := range uint64(testsize.Seeds(t, 1, *restoresFlag)) {
		seed := max(*seedFlag, 1) + i
		t.Run(fmt.Sprint(seed), func(t *testing.T) { stage(t, func(s *scene) { newDisaster(s, seed).run() }) })
	}
}

func (d *disaster) run() {
	user := d.mount()
	for range 12 {
		d.files = append(d.files, d.create(user))
	}
	for range d.random.IntN(3) { // so that some chunks of the backup are clones already
		d.round(user)
		file := oneOf(d.random, d.files...)
		d.overwrite(user, file.ino, file.tag, 0)
	}
	d.backUp(user)
	d.moveOn(user)
	for _, m := range d.c.mounts {
		m.lose(d.c)
	}

	var replaced *disk.Mem
	for range 1 + d.random.IntN(2) {
		servers, absent := slices.Clone(d.c.chunks), d.random.IntN(2)
		d.random.Shuffle(chunkServers, func(i, j int) { servers[i], servers[j] = servers[j], servers[i] })
		for _, m := range servers[:absent] {
			m.kill()
		}
		replaced = d.restore()
		time.Sleep(time.Second) // for the last commands of the lost master
		before := d.allReplicaNames()
		d.cutPower(servers[absent:])
		d.finishRestore(absent)
		d.awaitHealed(len(servers) - absent)
		restored := d.allReplicaNames()

		var created []*taggedFile
		d.visit(func(m *mount) {
			for range 4 {
				created = append(created, d.create(m))
			}
		})
		d.check(created)
		for _, m := range servers[:absent] {
			m.start()
		}
		d.awaitHealed(len(servers))
		d.check(created)
		d.checkAccepted()
		after, fresh := d.allReplicaNames(), 0
		for name := range before {
			if !after[name] {
				d.Errorf("the last replica of %s was deleted", name)
			}
		}
		for _, file := range created {
			fresh += 1 + len(file.data)/chunkSize
		}
		if len(after) != len(restored)+fresh {
			d.Errorf("%d new chunks got %d new ids", fresh, len(after)-len(restored))
		}
	}

	old := d.c.group.all[0]
	old.mayRetire.Store(true)
	old.restoreDisk(replaced)
	if time.Sleep(time.Second); !old.retired.Swap(false) {
		d.Error("the replaced master runs")
	}
	for _, m := range d.c.chunks {
		m.kill()
	}
	if time.Sleep(2 * restartAfter); !old.retired.Load() {
		d.Error("the replaced master starts again without its chunkservers")
	}
}

// A mount that outlives its master has a lease, the locations of chunks and buffered writes.
func TestRestoreFencesOldMounts(t *testing.T) {
	stage(t, func(s *scene) {
		d, old := newDisaster(s, 1), s.mount()
		d.files = []*taggedFile{d.create(old)}
		d.backUp(old)
		kept, gone := d.open(old, d.files[0].ino), d.open(old, d.create(old).ino)
		d.write(kept, d.files[0].tag, 10, int64(len(d.files[0].data)))
		d.must(kept.Sync(d.Context()))
		d.restore()
		d.finishRestore(0)
		d.awaitHealed(chunkServers)

		var created []*taggedFile
		d.visit(func(m *mount) { created = append(created, d.create(m)) })
		_, err := kept.WriteAt([]byte("stale"), 0)
		if errors.Join(err, kept.Sync(d.Context())) == nil {
			t.Error("the old mount has written")
		}
		if n, _ := gone.ReadAt(make([]byte, 10), 0); n > 0 {
			t.Error("the old mount has read a file that the backup lacks")
		}
		d.check(created)
	})
}

// The only replicas of a chunk are newer than the backup and return after they were written off.
func TestRestoreAdoptsLateReplicas(t *testing.T) {
	testsize.Long(t)
	stage(t, func(s *scene) {
		d, user := newDisaster(s, 1), s.mount()
		for range 8 {
			d.files = append(d.files, d.create(user))
		}
		d.backUp(user)
		s.c.chunks[0].kill()
		d.awaitHealed(chunkServers - 1)
		for _, m := range s.c.chunks[1:] {
			m.kill()
		}
		d.restore()
		d.finishRestore(chunkServers)
		for _, m := range s.c.chunks[1:] {
			m.start()
		}
		d.awaitHealed(chunkServers - 1)
		d.check(nil)
	})
}

// Bytes that were appended after the backup stay in the replicas, beyond the restored size.
func TestRestoredFileGrowsWithZeros(t *testing.T) {
	stage(t, func(s *scene) {
		d, user := newDisaster(s, 1), s.mount()
		f := s.log(user, 0)
		d.must(f.Close())
		d.backUp(user)
		f = s.open(user, f.Inode())
		s.append(f, 1000, 5)
		d.must(f.Close())
		d.restore()
		d.finishRestore(0)
		d.visit(func(m *mount) {
			f := s.open(m, f.Inode())
			s.want(f, "1000a")
			s.truncate(m, f, 1200)
			s.write(f, 'b', 10, 1300)
			d.must(f.Sync(d.Context()))
			s.want(f, "1000a 300. 10b")
		})
	})
}
