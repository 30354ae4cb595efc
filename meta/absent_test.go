package meta

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/listing"
	"github.com/distrifs/distrifs/proto/pb"
)

// someFiles makes empty files named 0, 1, ... in the root, which nobody holds afterwards.
func (c *cluster) someFiles(n int) (inodes []uint64) {
	maker := c.connect(&pb.Hello{})
	for i := range n {
		req := &pb.CreateRequest{Caller: maker.changes(), Parent: 1, Name: fmt.Append(nil, i), Mode: 0o666}
		inodes = append(inodes, must[*pb.CreateReply](c.t)(maker.api().Create(c.t.Context(), req)).Attr.Inode)
	}
	maker.leave()
	return inodes
}

func (one *client) leave() {
	if err := one.send(&pb.SessionRequest{Request: &pb.SessionRequest_KeepAlive{KeepAlive: &pb.KeepAlive{Goodbye: true}}}); err != nil {
		one.c.t.Error(err)
	}
	synctest.Wait()
	one.vanish()
}

func (one *client) footprint() (f footprint.Footprint) {
	one.c.master.store.Read(func(st *state.State) { f = st.Footprint(proto.SessionID(one.welcome.Session)) })
	return f
}

// mayHold logs a footprint for a client, as if it had been busy until now.
func (one *client) mayHold(f footprint.Footprint) *client {
	if _, err := one.c.master.term.store.Propose(&state.SetFootprint{Session: proto.SessionID(one.welcome.Session), Grow: true, Footprint: f}); err != nil {
		one.c.t.Fatal(err)
	}
	return one
}

func (one *client) mayHoldAnything() *client { return one.mayHold(footprint.Everything()) }

func lockOn(ino uint64) *pb.Lock {
	l := exclusive(1)
	l.Inode = ino
	return l
}

// uses are the ways in which a client can use a file. Each returns once it has succeeded.
var uses = map[string]func(one *client, ino uint64){
	"read": func(one *client, ino uint64) {
		must[*pb.AttrReply](one.c.t)(one.api().GetAttr(one.c.t.Context(), &pb.GetAttrRequest{Caller: one.asks(), Inode: ino}))
	},
	"write": func(one *client, ino uint64) {
		must[*pb.AcquireReply](one.c.t)(one.acquire(ino, pb.LeaseMode_LEASE_EXCLUSIVE))
	},
	"chmod": func(one *client, ino uint64) {
		req := &pb.SetAttrRequest{Caller: one.changes(), Inode: ino, Mode: new(uint32(0o600))}
		must[*pb.AttrReply](one.c.t)(one.api().SetAttr(one.c.t.Context(), req))
	},
	"open for writing": func(one *client, ino uint64) {
		req := &pb.OpenRequest{Caller: one.changes(), Inode: ino, Flags: syscall.O_RDWR}
		must[*pb.OpenReply](one.c.t)(one.api().Open(one.c.t.Context(), req))
	},
	"lock": func(one *client, ino uint64) {
		if must[*pb.SetLockReply](one.c.t)(one.lock(lockOn(ino), 7)).Queued {
			for event := range one.events {
				if event.GetLockTurn() != nil {
					return
				}
			}
		}
	},
}

// waits reports whether fn takes a lease time. It fails the test unless it takes that or no time.
func (c *cluster) waits(fn func()) bool {
	c.t.Helper()
	began := time.Now()
	fn()
	took := time.Since(began)
	if took > time.Second && (took < 9*time.Second || took > 12*time.Second) {
		c.t.Errorf("it took %v", took)
	}
	return took > time.Second
}

func TestAbsentClientDelaysOnlyConflictingCalls(t *testing.T) {
	for _, tc := range []struct {
		held   string
		leases bool
		blocks map[string]bool
	}{
		{"read", true, map[string]bool{"write": true, "chmod": true}},
		{"read", false, nil},
		{"write", true, map[string]bool{"read": true, "write": true, "chmod": true, "open for writing": true, "lock": true}},
		{"open for writing", false, map[string]bool{"read": true, "write": true, "chmod": true, "open for writing": true, "lock": true}},
		{"lock", false, map[string]bool{"lock": true}},
	} {
		for name, use := range uses {
			t.Run(fmt.Sprintf("%s, leases %v; %s", tc.held, tc.leases, name), func(t *testing.T) {
				inCluster(t, 0, withLeases, func(c *cluster) {
					files, absent := c.someFiles(3), c.connect(&pb.Hello{Leases: tc.leases})
					uses[tc.held](absent, files[1])
					absent.vanish()
					c.crash(0)
					c.crash(1)
					other := c.holder()
					defer other.vanish()
					if c.waits(func() { use(other, files[0]); use(other, files[2]); other.mkdir(1, "new") }) {
						t.Error("calls for other files waited")
					}
					if waited := c.waits(func() { use(other, files[1]) }); waited != tc.blocks[name] {
						t.Errorf("waited: %v", waited)
					}
				})
			})
		}
	}
}

func TestRepliesGrantNothingThatAnAbsentClientMayHold(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		files, absent := c.someFiles(3), c.holder()
		uses["write"](absent, files[0])
		uses["read"](absent, files[1])
		absent.vanish()
		c.crash(0)
		other := c.holder()
		defer other.vanish()
		req := &pb.ReadDirRequest{Caller: other.asks(), Inode: 1, Attrs: true, Alone: true}
		reply := must[*pb.ReadDirReply](c.t)(other.api().ReadDir(c.t.Context(), req))
		if got, want := fmt.Sprint(reply.Grants.Shared, reply.Grants.Exclusive), fmt.Sprint(files[1:2], []uint64{1, files[2]}); got != want {
			t.Errorf("shared and exclusive leases %s, want %s", got, want)
		}
		entries := must[*listing.Reader](c.t)(listing.Read(reply.Entries))
		for e := (listing.Entry{}); entries.Next(&e); {
			if (e.Attr == nil) != (e.Inode == files[0]) {
				t.Errorf("attributes of inode %d: %v", e.Inode, e.Attr)
			}
		}
	})
}

func TestOnlyAwaitedClientsExpireEarly(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		files, writer, reader := c.someFiles(2), c.holder(), c.holder()
		uses["write"](writer, files[0])
		uses["read"](reader, files[1])
		writer.vanish()
		reader.vanish()
		c.crash(0)
		other := c.holder()
		defer other.vanish()
		uses["read"](other, files[0])
		time.Sleep(5 * time.Second)
		if !c.master.term.sessions.IsLive(proto.SessionID(reader.welcome.Session)) {
			t.Error("a client that nobody waited for has lost its session")
		}
		time.Sleep(30 * time.Second)
		c.master.store.Read(func(st *state.State) {
			if stones := st.Tombstones(); len(st.Sessions()) != 1 || len(stones) != 1 || uint64(stones[0].Session) != writer.welcome.Session {
				t.Errorf("sessions %v, tombstones %v: only the writer needs one", st.Sessions(), stones)
			}
		})
	})
}

// A client that was busy to the end covers slots that were free, and files of other clients.
func TestCoarseFootprintSparesNewAndRestatedInodes(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		files, absent, owner := c.someFiles(2), c.holder(), c.holder()
		uses["write"](owner, files[0])
		all := footprint.Footprint{footprint.Written: footprint.SetOf([]proto.InodeID{2}).Widen(0, 1<<20)}
		absent.mayHold(all).vanish()
		owner.vanish()
		c.crash(0)
		other := c.holder()
		defer other.vanish()
		if c.waits(func() {
			uses["write"](other, other.mkdir(1, "new").Attr.Inode)
			read := later(func() { uses["read"](other, files[0]) })
			stillWaits(c.t, read)
			owner = c.connect(&pb.Hello{Resume: owner.welcome.Session, Leases: true, Exclusive: files[:1]})
			owner.answers(owner.recall())
			<-read
			uses["lock"](other, files[0])
		}) {
			t.Error("waited for inodes that the absent client cannot hold")
		}
		defer owner.vanish()
		if !c.waits(func() { uses["read"](other, files[1]) }) {
			t.Error("did not wait for an inode that it may hold")
		}
	})
}

// The next owner of the lease proves that the absent client has none, but not that it has no lock.
func TestHandedOverLockIsKeptForAnAbsentClient(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		file, absent := c.someFiles(1)[0], c.holder()
		uses["write"](absent, file)
		req := &pb.HandLocksRequest{Caller: absent.changes(), Locks: []*pb.Lock{lockOn(file)}}
		must[*pb.HandLocksReply](c.t)(absent.api().HandLocks(c.t.Context(), req))
		if f := absent.footprint(); !f.Covers(footprint.Locked, proto.InodeID(file)) {
			t.Fatalf("footprint %v", f)
		}
		owner := c.holder()
		written := later(func() { uses["write"](owner, file) })
		absent.answers(absent.recall())
		<-written
		absent.vanish()
		owner.vanish()
		c.crash(0)
		owner = c.connect(&pb.Hello{Resume: owner.welcome.Session, Leases: true, Exclusive: []uint64{file}})
		defer owner.vanish()
		if owner.sequence = 10; !c.waits(func() { uses["lock"](owner, file) }) {
			t.Error("the lock was granted twice")
		}
	})
}

func TestFootprintShrinksAfterARecallAndWhenIdle(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		files, one, other := c.someFiles(100), c.holder(), c.holder()
		defer one.vanish()
		defer other.vanish()
		covers := func(hold footprint.Hold, ino uint64) bool {
			synctest.Wait()
			f := one.footprint()
			return f.Covers(hold, proto.InodeID(ino))
		}
		time.Sleep(100 * time.Millisecond) // out of the pause after a periodic round of trims
		uses["write"](one, files[0])
		read := later(func() { uses["read"](other, files[0]) })
		one.answers(one.recall())
		if <-read; covers(footprint.Written, files[0]) || !covers(footprint.Cached, files[0]) {
			t.Errorf("after a downgrade: %v", one.footprint())
		}
		for i := 0; i < 90; i += 2 {
			uses["read"](one, files[i])
		}
		if !covers(footprint.Cached, files[87]) {
			t.Errorf("a busy client grows in small steps: %v", one.footprint())
		}
		if time.Sleep(time.Second); covers(footprint.Cached, files[87]) || !covers(footprint.Cached, files[88]) {
			t.Errorf("after a second: %v", one.footprint())
		}
	})
}

func TestFootprintStaysWhileItsSessionWaitsForAnotherTurn(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		file, one, other := c.someFiles(1)[0], c.holder(), c.holder()
		defer one.vanish()
		defer other.vanish()
		uses["write"](one, file)
		othersTurn := later(func() { uses["write"](other, file) })
		recall := one.recall()
		nextTurn := later(func() { uses["write"](one, file) })
		synctest.Wait()
		one.answers(recall)
		<-othersTurn
		recall = other.recall()
		time.Sleep(time.Second)
		if f := one.footprint(); !f.Covers(footprint.Written, proto.InodeID(file)) {
			t.Errorf("while it waits: %v", f)
		}
		other.answers(recall)
		<-nextTurn
		read := later(func() { uses["read"](other, file) })
		one.answers(one.recall())
		<-read
		time.Sleep(300 * time.Millisecond)
		if f := one.footprint(); !f.Covers(footprint.Written, proto.InodeID(file)) {
			t.Errorf("between two requests: %v", f)
		}
		time.Sleep(time.Second)
		if f := other.footprint(); f.Covers(footprint.Written, proto.InodeID(file)) {
			t.Errorf("without a further request: %v", f)
		}
	})
}

func TestFootprintGrowsWhileAWriterIsQueued(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		file, holder, next := c.someFiles(1)[0], c.holder(), c.holder()
		defer holder.vanish()
		defer next.vanish()
		covered := func() bool {
			synctest.Wait()
			f := next.footprint()
			return f.Covers(footprint.Written, proto.InodeID(file))
		}
		uses["write"](holder, file)
		ctx, cancel := context.WithCancel(c.t.Context())
		gaveUp := later(func() {
			_, _ = next.api().Acquire(ctx, &pb.AcquireRequest{Caller: next.asks(), Inode: file, Mode: pb.LeaseMode_LEASE_EXCLUSIVE})
		})
		if holder.recall(); !covered() {
			t.Errorf("while it is queued: %v", next.footprint())
		}
		cancel()
		<-gaveUp
		if time.Sleep(time.Second); covered() {
			t.Errorf("after it has given up: %v", next.footprint())
		}
	})
}

// Clients take leases from each other while their footprints grow and are trimmed.
func TestLoggedFootprintCoversEveryLeaseAtAllTimes(t *testing.T) {
	inCluster(t, 0, withLeases, func(c *cluster) {
		files := c.someFiles(60)
		var running sync.WaitGroup
		for seed := range uint64(3) {
			one, random := c.holder(), rand.New(rand.NewPCG(seed, 0))
			defer one.vanish()
			var mu sync.Mutex
			var answered uint64
			held := map[uint64]footprint.Hold{}
			go func() {
				for r := one.recall(); r != nil; r = one.recall() {
					mu.Lock()
					for _, ino := range r.Inodes {
						delete(held, ino)
					}
					answered = r.Number
					mu.Unlock()
					_ = one.send(&pb.SessionRequest{Request: &pb.SessionRequest_Returned{Returned: &pb.Returned{Number: r.Number, Inodes: r.Inodes}}})
				}
			}()
			running.Go(func() {
				for range 300 {
					ino, hold := files[random.IntN(len(files))], footprint.Hold(random.IntN(2))
					reply := must[*pb.AcquireReply](c.t)(one.acquire(ino, pb.LeaseMode_LEASE_SHARED+pb.LeaseMode(hold)))
					mu.Lock()
					if reply.Grants != nil && reply.Grants.Recalls >= answered { // no recall has overtaken it
						held[ino] = hold
					}
					f := one.footprint()
					for ino, hold := range held {
						if !f.Covers(hold, proto.InodeID(ino)) {
							t.Errorf("inode %d is held as %d, outside of %v", ino, hold, f)
						}
					}
					mu.Unlock()
					time.Sleep(time.Duration(random.IntN(4)*random.IntN(4)) * 250 * time.Millisecond)
				}
			})
		}
		running.Wait()
	})
}

func TestFootprintCostsFewLogRecords(t *testing.T) {
	testsize.Long(t)
	testsize.Exhaustive(t)
	inCluster(t, 0, withLeases, func(c *cluster) {
		files, one := c.someFiles(3000), c.holder()
		defer one.vanish()
		rand.New(rand.NewPCG(1, 0)).Shuffle(len(files), func(i, j int) { files[i], files[j] = files[j], files[i] })
		records := func(what string, limit uint64, pause time.Duration, files []uint64) {
			before := c.master.store.Applied()
			for _, ino := range files {
				uses["read"](one, ino)
				time.Sleep(pause)
			}
			if spent := c.master.store.Applied() - before; spent > limit {
				t.Errorf("%s: %d log records, want at most %d", what, spent, limit)
			}
		}
		records("a burst of 1,000 new leases", 45, 0, files[:1000])
		records("100 new leases a second, for 20 s", 10, 10*time.Millisecond, files[1000:])
		time.Sleep(time.Minute)
		records("leases that it holds", 0, time.Millisecond, files)
		records("an idle minute", 0, time.Minute, files[:1])
	})
}

// The writer of an uncommitted chunk is unknown after a restart. An unrelated absent client must not
// pass for it, or a dead writer's data would become part of the file.
func TestDeadWritersChunkIsDroppedWhileAnotherClientIsAbsent(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		dead := c.holder()
		f := dead.file("f")
		dead.vanish()
		time.Sleep(time.Minute)
		c.holder().vanish()
		c.crash(0)
		next := c.holder()
		defer next.vanish()
		req := &pb.AssignChunkRequest{Caller: next.changes(), Inode: f.Attr.Inode, Count: 1}
		got := must[*pb.ChunkLocations](c.t)(next.api().AssignChunk(c.t.Context(), req)).Chunks[0]
		if got.Chunk == f.Chunk.Chunk || c.master.term.sessions.GraceOver() {
			t.Errorf("assigned %v; the dead writer had %v", got, f.Chunk)
		}
	})
}

func TestDeletedFilesAreFreedWhileAClientIsAbsent(t *testing.T) {
	inCluster(t, 3, withLeases, func(c *cluster) {
		maker := c.connect(&pb.Hello{})
		held, other := maker.file("held"), maker.file("other")
		maker.write(held)
		maker.write(other)
		maker.leave()
		unlink := func(one *client, name string) {
			must[*pb.UnlinkReply](c.t)(one.api().Unlink(c.t.Context(), &pb.UnlinkRequest{Caller: one.changes(), Parent: 1, Name: []byte(name)}))
		}
		absent := c.connect(&pb.Hello{})
		uses["open for writing"](absent, held.Attr.Inode)
		unlink(absent, "held")
		absent.vanish()
		c.crash(0)

		one := c.connect(&pb.Hello{})
		defer one.vanish()
		unlink(one, "other")
		time.Sleep(5 * time.Second)
		exists := func(f *pb.CreateReply) bool {
			_, ok := c.master.store.Chunk(proto.ChunkID(f.Chunk.Chunk))
			return ok
		}
		if !exists(held) || exists(other) || c.master.term.sessions.GraceOver() {
			c.t.Errorf("the open file exists: %v; the other one: %v", exists(held), exists(other))
		}
	})
}
