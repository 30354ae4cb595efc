package sim

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// G1, G10: a restore keeps a file whole that was converted, moved or overwritten after the backup.
func TestRestoreAcrossConversions(t *testing.T) {
	testsize.Long(t)
	plain, small, wide := proto.Policy{Replicas: 3}, proto.Policy{Data: 2, Parity: 2}, proto.Policy{Data: 3, Parity: 2}
	for name, test := range map[string]struct {
		before, after proto.Policy
		during        bool // the backup is taken while the shards are written
		write         bool // the file is overwritten after the backup
		again         bool // a second restore finds what the first has renamed
		absent        int  // chunkservers that miss the restore
	}{
		"before encoding":                      {before: plain, after: wide, absent: 1, again: true},
		"during encoding":                      {before: plain, after: wide, during: true},
		"before a write":                       {before: small, after: small, write: true},
		"before decoding":                      {before: wide, after: plain},
		"before another encoding":              {before: small, after: wide},
		"after encoding, before a shard moves": {before: small, after: small},
	} {
		t.Run(name, func(t *testing.T) {
			stage(t, func(s *scene) {
				d, user := newDisaster(s, max(*seedFlag, 1)), s.mount()
				data := make([]byte, chunkSize)
				_, _ = rand.NewChaCha8([32]byte{}).Read(data) // never fails
				f, err := user.client.CreateInode(d.Context(), root, proto.RootInode, "f", 0o666, unix.O_RDWR)
				d.must(err)
				_, err = f.WriteAt(data, 0)
				d.must(errors.Join(err, f.Sync(d.Context()), f.Close(), user.client.SyncDir(d.Context(), proto.RootInode)))

				d.convert(user, test.before)
				d.awaitCopies(test.before)
				if !test.during {
					d.backUp(user)
				}
				if test.during {
					defer d.copyMasterAtFirstShard()()
				}
				d.convert(user, test.after)
				if test.write {
					copy(data, "new")
					d.must(user.with(f.Inode(), unix.O_RDWR, func(f *client.File) error {
						_, err := f.WriteAt(data[:3], 0)
						return errors.Join(err, f.Sync(d.Context()))
					}))
				} else if test.before == test.after {
					d.moveAShard(user)
				}
				d.awaitCopies(test.after)
				for _, m := range d.c.mounts {
					m.lose(d.c)
				}

				for round := 0; round == 0 || round == 1 && test.again; round++ {
					late := d.c.chunks[:test.absent]
					for _, m := range late {
						m.kill()
					}
					d.restore()
					time.Sleep(time.Second)
					d.cutPower(d.c.chunks[test.absent:])
					if d.finishRestore(test.absent); test.write {
						d.accept()
					}
					d.wantFile(f.Inode(), data)
					for _, m := range late {
						m.start()
					}
					want := test.before
					if test.during {
						want = test.after
					}
					d.awaitCopies(want)
					d.wantFile(f.Inode(), data)
				}
			})
		})
	}
}

func (d *disaster) convert(m *mount, p proto.Policy) {
	d.Helper()
	_, err := m.client.SetPolicy(d.Context(), "/f", &p, false)
	d.must(err)
}

// copyMasterAtFirstShard takes a backup when a chunkserver that had no replica gets a file.
func (d *disaster) copyMasterAtFirstShard() (stop func()) {
	idle := slices.IndexFunc(d.c.chunks, func(m *machine) bool { return len(chunkFiles(m.view(nil).disk, "/disk")) == 0 })
	var taken atomic.Bool
	return d.c.chunks[idle].limits.beforeChanges(func(_ *process, name string) {
		if strings.Contains(name, "chunk-") && !taken.Swap(true) {
			d.copyMaster()
		}
	})
}

// copies counts the replicas and shards in service.
func (d *disaster) copies() (count int) {
	for _, m := range d.c.chunks {
		count += len(chunkFiles(m.view(nil).disk, "/disk"))
	}
	return count
}

// awaitCopies waits until the only chunk meets a policy, and nothing else is stored.
func (d *disaster) awaitCopies(p proto.Policy) {
	d.Helper()
	d.await("converted", func(s *pb.StatusReply) bool {
		c := s.Chunks
		return !s.SafeMode && c.Missing+c.UnderReplicated+c.Misplaced+s.Policies.Converting.Chunks+s.Repair.Waiting+s.Repair.Active == 0 &&
			d.copies() == int(max(p.Replicas, p.Data+p.Parity))
	})
}

// moveAShard decommissions a chunkserver that has one.
func (d *disaster) moveAShard(m *mount) {
	d.Helper()
	status, err := m.client.Status(d.Context())
	d.must(err)
	for _, n := range status.Nodes {
		if n.Chunks > 0 {
			_, err = m.client.Operate(d.Context(), &pb.OperateRequest{Move: pb.Move_MOVE_DECOMMISSION, Node: n.Node, On: true})
			d.must(err)
			d.await("moved", func(s *pb.StatusReply) bool { return s.Nodes[n.Node-1].Chunks == 0 })
			return
		}
	}
	d.Fatal("no chunkserver has a shard")
}

func (d *disaster) wantFile(ino proto.InodeID, want []byte) {
	d.Helper()
	d.visit(func(m *mount) {
		got := make([]byte, len(want))
		d.must(m.with(ino, unix.O_RDONLY, func(f *client.File) error {
			_, err := f.ReadAt(got, 0)
			return err
		}))
		if !bytes.Equal(got, want) {
			d.Error("the file has changed")
		}
	})
}
