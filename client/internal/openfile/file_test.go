package openfile

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/commit"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestRandomOperationsAgainstAModel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFixture(t, memcluster.Options{}), t.Context()
		h, random := f.create("f"), rand.New(rand.NewPCG(1, 2))
		var model []byte
		extend := func(size int64) { model = append(model, make([]byte, max(0, size-int64(len(model))))...) }
		for step := range 200 {
			off, n := random.Int64N(3*f.sessions.ChunkSize()), 1+random.Int64N(1<<random.IntN(21))
			switch random.IntN(8) {
			case 0:
				size := uint64(off)
				_, err := h.Truncate(ctx, fstypes.Cred{}, fstypes.SetAttr{Size: &size})
				must(t, err)
				extend(off)
				model = model[:off]
			case 1:
				must(t, h.Zero(ctx, off, n, false, false))
				extend(off + n)
				clear(model[off : off+n])
			case 2:
				must(t, h.Sync(ctx))
				if size := f.committedSize(h); size != uint64(len(model)) {
					t.Fatalf("step %d: the master has %d bytes of %d", step, size, len(model))
				}
			case 3:
				f.want(h, model)
			default:
				extend(off + n)
				copy(model[off:], noise(byte(step), int(n)))
				f.write(h, model[off:off+n], off)
			}
		}
		f.want(h, model)
		must(t, h.Close())
		if dirty, _ := f.Buffered(); dirty != 0 || f.InUse(h.Inode()) {
			t.Errorf("after the close: %d dirty bytes, in use %v", dirty, f.InUse(h.Inode()))
		}
	})
}

// A sync has the chain replaced while frames for the old version are in flight. They fail, but the
// new chain is not to blame.
func TestFailureOfAnOldVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{Replicas: 2})
		h := f.create("f")
		f.write(h, noise(1, 1000), 0)
		must(t, h.Flush(t.Context()))
		held, resume := make(chan struct{}), make(chan struct{})
		var once sync.Once
		f.cluster.Nodes[0].Hook(func(op string, _ uuid.UUID, _ uint64, _ int) error {
			if op == "write" {
				once.Do(func() { close(held); <-resume })
			}
			return nil
		})
		data := noise(2, 1000)
		f.write(h, data, 0)
		h.ino.mu.Lock()
		h.ino.sealAll(false, false)
		st := h.ino.streams[0]
		h.ino.mu.Unlock()
		<-held
		f.cluster.RaiseVersions(h.Inode())
		must(t, st.sync(t.Context())) // finds the version outdated
		close(resume)
		must(t, h.Sync(t.Context()))
		if n := f.cluster.Count("ReportChainFailure"); n != 0 {
			t.Errorf("%d reports of a chain that works", n)
		}
		f.want(h, data)
	})
}

func TestPiecesAreNotCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{})
		resume := make(chan struct{})
		for _, n := range f.cluster.Nodes {
			n.Hook(func(string, uuid.UUID, uint64, int) error { <-resume; return nil })
		}
		h, piece := f.create("f"), pipeline.GetBuffer(pieceSize)
		f.write(h, noise(1, 5000), 100)
		copy(piece.Bytes, noise(2, pieceSize))
		_, err := h.Write(t.Context(), Write{Data: piece.Bytes, Piece: piece})
		must(t, err)
		h.ino.mu.Lock()
		if !slices.ContainsFunc(h.ino.streams[0].queue, func(e *extent) bool { return e.mem == piece }) {
			t.Error("the piece is not in the queue")
		}
		h.ino.mu.Unlock()
		close(resume)
		must(t, h.Sync(t.Context()))
		f.want(h, noise(2, pieceSize))
	})
}

// A write shows in the file's times even if this client's clock lags the master's.
func TestAWriteIsLaterThanWhatIsKnown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{})
		h := f.create("f")
		attr := h.Attr()
		attr.Ctime = time.Now().Add(time.Hour)
		f.Merge(attr)
		f.write(h, []byte("some bytes"), 0)
		if a := h.Attr(); !a.Mtime.After(attr.Ctime) || !a.Ctime.After(attr.Ctime) {
			t.Errorf("after a change at %v it was written at %v, changed at %v", attr.Ctime, a.Mtime, a.Ctime)
		}
		must(t, h.Close())
	})
}

func TestOpenFilesAreCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{})
		go f.CommitPeriodically()
		h := f.create("log")
		must(t, f.create("idle").Sync(t.Context()))
		f.write(h, noise(1, 5000), 0)
		time.Sleep(commitInterval + time.Second)
		f.write(h, noise(2, 100), 5000)
		for round := 2; round <= 4; round++ {
			time.Sleep(commitInterval)
			if commits, size := f.cluster.Count("Commit"), f.committedSize(h); commits != 1 || size != 5100 {
				t.Errorf("round %d: %d commits, %d bytes", round, commits, size)
			}
		}
	})
}

func TestRecoveryCommitsOrReports(t *testing.T) {
	for _, refusal := range []error{nil, proto.SessionExpired} {
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t, memcluster.Options{})
			h, clean := f.create("dirty"), f.create("clean")
			f.write(h, noise(1, 5000), 0)
			must(t, h.Drain(t.Context()))
			r := f.Expire()
			if claim := r.Claims[h.Inode()]; len(r.Claims) != 1 || len(claim.GetChunks()) != 1 {
				t.Fatalf("claims: %v", r.Claims)
			}
			r.Refuse(map[proto.InodeID]error{h.Inode(): refusal})
			r.Finish(func(proto.InodeID) {})
			if size := f.committedSize(h); (size == 5000) != (refusal == nil) {
				t.Errorf("refusal %v: %d bytes are committed", refusal, size)
			}
			if err := h.Flush(t.Context()); err != refusal {
				t.Errorf("refusal %v: the flush returns %v", refusal, err)
			}
			must(t, h.Close()) // an error is reported once
			must(t, clean.Close())
		})
	}
}

// A file that is written with one call is sent before its close, if the previous one was such a file.
func TestWholeFilesAreSentAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{})
		write := func(name string, writes int, sync bool) (sent bool) {
			h := f.create(name)
			h.ino.timerArmed = true // so that no timer sends it
			for k := range int64(writes) {
				f.write(h, noise(1, 4096), k*4096)
				f.update(h.Inode(), func(i *Inode) { sent = sent || i.streams[0] == nil || i.streams[0].filling == nil })
			}
			if sync {
				must(t, h.Sync(t.Context()))
			}
			must(t, h.Close())
			return sent
		}
		for _, step := range []struct {
			name   string
			writes int
			sync   bool
			sent   bool
		}{
			{"first", 1, false, false}, {"second", 1, false, true},
			{"longer", 3, false, true}, {"other", 1, false, false},
			{"synced", 1, true, true}, {"synced too", 1, true, false}, {"last", 1, false, false},
		} {
			if sent := write(step.name, step.writes, step.sync); sent != step.sent {
				t.Errorf("%s, written with %d writes: sent before its close: %v", step.name, step.writes, sent)
			}
		}
	})
}

// What a chain acknowledges belongs to the file, even if the file changed while it was in flight.
func TestForeignChangeDuringAWrite(t *testing.T) {
	for name, change := range map[string]func(*Table, *Handle){
		"attributes": func(table *Table, h *Handle) {
			table.update(h.Inode(), func(i *Inode) {
				attr := i.attr
				attr.Change++
				i.absorb(attr, false)
			})
		},
		"locations": func(table *Table, h *Handle) { table.Relocate(h.Inode()) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t, memcluster.Options{})
				for n := range 200 {
					h := f.create(strconv.Itoa(n))
					f.write(h, []byte("abc"), 0)
					f.update(h.Inode(), func(i *Inode) { i.sealAll(false, n%2 == 0) })
					change(f.Table, h)
					must(t, h.Flush(t.Context()))
					f.want(h, []byte("abc"))
					must(t, h.Close())
				}
			})
		})
	}
}

// Extending a file zeroes its old tail. If the same call then removes that chunk, no commit may
// name it, even if the stream's worker has yet to notice.
func TestRemovedChunkIsNotCommitted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, ctx := newFixture(t, memcluster.Options{}), t.Context()
		h, size := f.create("f"), f.sessions.ChunkSize()
		f.write(h, noise(1, 1000), 0)
		must(t, h.Flush(ctx))
		i := h.ino
		i.mu.Lock()
		st := i.streams[0]
		must(t, i.wait(ctx, "test", func() bool { return !st.working }))
		i.mu.Unlock()

		must(t, h.changeSpace(ctx, "test", 0, size, func(ctx context.Context) error {
			i.mu.Lock()
			st.uncommitted, st.working = true, true // as just after the zeros were acknowledged
			i.mu.Unlock()
			return h.fallocate(ctx, &pb.FallocateRequest{Length: uint64(size), Hole: true}, true, 1000)
		}))
		must(t, h.Flush(ctx))
		i.mu.Lock()
		st.working = false
		st.schedule()
		i.mu.Unlock()
		f.want(h, make([]byte, 1000))
	})
}

// overtakenCommits has a stat learn the result of each commit before the commit's caller does.
type overtakenCommits struct {
	Master
	table *Table
}

func (m overtakenCommits) Commit(ctx context.Context, id proto.InodeID, r *commit.Request, check func() error) (fstypes.Attr, error) {
	attr, err := m.Master.Commit(ctx, id, r, check)
	m.table.Merge(attr)
	return attr, err
}

func TestTheTimeOfAWriteDoesNotOutlastATruncation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, memcluster.Options{})
		f.cfg.Master = overtakenCommits{f.cfg.Master, f.Table}
		h := f.create("f")
		f.write(h, []byte("text"), 0)
		written := h.Attr().Mtime
		attr, err := h.Truncate(t.Context(), fstypes.Cred{}, fstypes.SetAttr{Size: new(uint64)})
		if must(t, err); attr.Mtime.Equal(written) {
			t.Errorf("the file still has the time of the write, %v", written)
		}
		must(t, h.Close())
	})
}
