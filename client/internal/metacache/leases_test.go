package metacache

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/posix"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestARecallOvertakesAGrant(t *testing.T) {
	run(t, func(f *fixture) {
		began := f.Begin()
		f.recall(noLease, 7)
		if got := f.TakeReturned(); len(got) != 1 || got[0].Number != 1 {
			t.Errorf("answered %v", got)
		}
		f.Admit(began, &pb.Grants{Recalls: 0, Shared: []uint64{7, 8}})
		if f.Lease(7) != nil || f.Lease(8) == nil {
			t.Error("a grant from before a recall counts, or one of another inode does not")
		}
		if f.Admit(began, &pb.Grants{Recalls: 1, Shared: []uint64{7}}); f.Lease(7) == nil {
			t.Error("a grant from after the recall does not count")
		}
	})
}

func TestAReplyFromBeforeAMutationIsNotCached(t *testing.T) {
	run(t, func(f *fixture) {
		attr := file(7)
		early := f.Admit(f.Begin(), &pb.Grants{Shared: []uint64{7}})
		f.BeginMutation(7).End(nil, nil)
		if early.PutAttr(&attr); f.hasAttr(7) {
			t.Error("attributes from before the mutation are cached")
		}
		if f.give(shared, attr); !f.hasAttr(7) {
			t.Error("later attributes are not cached")
		}
		f.BeginMutation(7).End(nil, proto.Timeout)
		if f.give(shared, attr); f.hasAttr(7) {
			t.Error("attributes are cached while a mutation may still be applied")
		}
		time.Sleep(doubtTime)
		if f.give(shared, attr); !f.hasAttr(7) {
			t.Error("the inode stays uncacheable")
		}
	})
}

// G3, L8: the Welcome may end a lease that arrives while the Hello is in flight, so no writer may
// rely on it.
func TestNoExclusiveLeaseWhileAHelloIsUnderWay(t *testing.T) {
	for _, epoch := range []uint64{1, 2} {
		run(t, func(f *fixture) {
			a, began := &acquisition{grants: &pb.Grants{Exclusive: []uint64{7}}}, f.Begin()
			f.acquiring[7] = a
			f.Suspend()
			f.Admit(began, a.grants)
			if f.welcome(epoch, true); a.pin.Held && f.held[7] == nil {
				t.Errorf("epoch %d: a writer got a lease that is lost", epoch)
			}
			if f.Admit(f.Begin(), a.grants); !a.pin.Held || f.held[7].pins != 1 {
				t.Errorf("epoch %d: the writer did not get the next lease", epoch)
			}
		})
	}
}

// stuckKernel never completes an invalidation.
type stuckKernel struct{ *fakes }

func (stuckKernel) Discard(ctx context.Context, _ proto.InodeID) { <-ctx.Done() }

func TestAttemptsToResumeShareOneWaitForTheKernel(t *testing.T) {
	run(t, func(f *fixture) {
		f.AttachKernel(stuckKernel{&f.fakes})
		f.give(shared, file(2))
		f.PageGeneration(2)
		attempt := func(want time.Duration) {
			began := time.Now()
			f.Suspend()
			if f.AwaitInvalidation(); time.Since(began) != want {
				t.Errorf("the Hello waited %v, want %v", time.Since(began), want)
			}
		}
		attempt(leaseTime)
		attempt(0)
		f.welcome(2, true)
		attempt(leaseTime)
	})
}

func TestOnlyClaimedLeasesSurviveARestartOfTheMaster(t *testing.T) {
	run(t, func(f *fixture) {
		f.ownDir(dir(1))
		f.give(shared, file(2))
		f.PageGeneration(2)
		claims := f.Suspend()
		f.AwaitInvalidation()
		f.wantCalls("discard")
		if !slices.Contains(claims, 1) || slices.Contains(claims, 2) || f.hasAttr(2) {
			t.Errorf("claimed %v; the shared lease is usable: %v", claims, f.hasAttr(2))
		}
		made := f.create(root, Key{1, "new"}, posix.TypeRegular) // claimed as part of the pool
		f.welcome(2, true)
		if !f.hasAttr(1) || f.hasAttr(2) || !f.hasAttr(made) {
			t.Errorf("cached: exclusive %v, shared %v, new %v", f.hasAttr(1), f.hasAttr(2), f.hasAttr(made))
		}
	})
}

func TestNothingIsServedWithoutKeepalives(t *testing.T) { // L8
	run(t, func(f *fixture) {
		f.give(shared, file(7))
		attr, _ := f.Attr(7)
		if ttl := f.AttrTTL(&attr); ttl <= 0 || ttl >= leaseTime {
			t.Errorf("the kernel may cache for %v", ttl)
		}
		time.Sleep(leaseTime - time.Millisecond)
		f.wantCalls("discard")
		if f.hasAttr(7) || f.AttrTTL(&attr) != 0 || f.KeepsPages(7) {
			t.Error("an expired lease is used")
		}
		if f.Renewed(boottime.Now()); !f.hasAttr(7) {
			t.Error("the renewed lease is not used")
		}
	})
}

func TestExpireReportsChangeCountersAndEndsAllLeases(t *testing.T) {
	run(t, func(f *fixture) {
		f.ownDir(dir(1))
		f.give(shared, file(2))
		made, late := f.create(root, Key{1, "new"}, posix.TypeRegular), f.Begin()
		f.PageGeneration(2)
		pending := f.Cache.Expire()
		f.wantCalls("discard")
		if changes := pending.Changes; len(pending.Ops) != 1 || len(changes) != 2 || changes[1] != 2 || changes[made] != 1 {
			t.Errorf("pending: %+v", pending)
		}
		f.welcome(1, false)
		if f.Admit(late, &pb.Grants{Shared: []uint64{2}}); len(f.held)+len(f.pool.others) > 0 {
			t.Errorf("%d leases and %d reserved inodes are left", len(f.held), len(f.pool.others))
		}
	})
}

func TestARecallIsAnsweredLast(t *testing.T) { // G3
	run(t, func(f *fixture) {
		f.give(exclusive, file(7))
		if done, _ := f.AcceptLocks(f.OfferLocks(7), 7, fstypes.Lock{}, false); !done {
			t.Fatal("the locks were not delegated")
		}
		release, _, _ := f.Pin(f.ctx, &f.fakes, 7, false)
		f.recall(noLease, 7)
		f.wantCalls("revoke")
		if done, _ := f.SetLocalLock(7, fstypes.Lock{}, false); done || len(f.TakeReturned()) > 0 {
			t.Error("a lock was set during the recall, or it was answered while the lease was pinned")
		}
		release()
		f.wantCalls("write back", "drain", "hand locks", "relocate", "resume")
		if len(f.TakeReturned()) != 1 || f.Lease(7) != nil {
			t.Error("the lease was not returned")
		}
	})
}

func TestADowngradeKeepsTheCacheAndVoidsLockOffers(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(exclusive, file(7))
		offer := f.OfferLocks(7)
		f.recall(shared, 7)
		f.wantCalls("write back", "drain")
		if !f.hasAttr(7) || f.HoldsExclusive(7) {
			t.Error("the lease is not shared")
		}
		f.Admit(f.Begin(), &pb.Grants{Recalls: 1, Exclusive: []uint64{7}})
		if done, _ := f.AcceptLocks(offer, 7, fstypes.Lock{}, false); done || !f.HoldsExclusive(7) {
			t.Error("an offer from before the downgrade was honored")
		}
	})
}

func TestTheKernelLosesEntriesThatTheCacheHasDropped(t *testing.T) { // G4
	run(t, func(f *fixture) {
		key := Key{1, "absent"}
		f.give(shared, dir(1)).PutEntry(key, 0, 1)
		if f.EntryTTL(key, 0) == 0 || f.EntryTTL(key, 9) != 0 {
			t.Error("exactly the cached entry may go to the kernel")
		}
		m := f.BeginMutation(1)
		m.End(nil, nil)
		m.PutEntry(key, 0, 0)
		f.recall(noLease, 1)
		f.wantCalls("drop absent", "revoke", "relocate", "resume")
	})
}

// Two appends without the lease would go to the same offset.
func TestNoWriteWithoutTheLease(t *testing.T) {
	run(t, func(f *fixture) {
		reply := &pb.AcquireReply{Attr: &pb.Attr{Inode: 7, Nlink: 1}}
		f.acquire = func(context.Context, proto.InodeID) (*pb.AcquireReply, error) { return reply, nil }
		if _, _, err := f.Pin(f.ctx, &f.fakes, 7, false); proto.KindOf(err) != proto.Timeout {
			t.Errorf("with a master that grants nothing: %v", err)
		}
		reply.Attr.Nlink = 0
		if _, held, err := f.Pin(f.ctx, &f.fakes, 7, false); held || err != nil {
			t.Errorf("a file that is about to be freed: held %v, error %v", held, err)
		}
	})
}

func TestAWriterGetsTheLeaseOfAnUncacheableInode(t *testing.T) {
	run(t, func(f *fixture) {
		f.BeginMutation(7).End(nil, proto.Timeout)
		f.acquire = func(context.Context, proto.InodeID) (*pb.AcquireReply, error) {
			f.log("acquire")
			if f.give(exclusive, file(7)); f.HoldsExclusive(7) {
				t.Error("the grant of another reply counts")
			}
			return &pb.AcquireReply{Attr: &pb.Attr{Inode: 7, Nlink: 1}, Grants: &pb.Grants{Exclusive: []uint64{7}}}, nil
		}
		began := time.Now()
		release, held, err := f.Pin(f.ctx, &f.fakes, 7, false)
		if err != nil || !held || f.hasAttr(7) || time.Since(began) > 0 {
			t.Fatalf("held %v, error %v, cached %v, after %v", held, err, f.hasAttr(7), time.Since(began))
		}
		release()
		f.wantCalls("await returned", "acquire")
	})
}

// A recall that a broken stream interrupts ends as an eviction.
func TestPagesAreLeasedAgainAfterAnEviction(t *testing.T) {
	run(t, func(f *fixture) {
		evict := func() {
			f.Cache.mu.Lock()
			defer f.Cache.mu.Unlock()
			f.release(0, noLease, 7)
		}
		evict()
		again := true
		f.acquire = func(context.Context, proto.InodeID) (*pb.AcquireReply, error) {
			f.log("acquire")
			if f.give(shared, file(7)); f.Lease(7) != nil {
				t.Error("the grant of another reply counts")
			}
			if again { // which voids this reply
				evict()
			}
			again = false
			return &pb.AcquireReply{Attr: &pb.Attr{Inode: 7, Nlink: 1}, Grants: &pb.Grants{Shared: []uint64{7}}}, nil
		}
		if lease, _, err := f.AcquireShared(f.ctx, &f.fakes, 7); lease == 0 || err != nil {
			t.Errorf("lease %d, error %v", lease, err)
		}
		f.BeginMutation(8).End(nil, proto.Timeout)
		if lease, _, _ := f.AcquireShared(f.ctx, &f.fakes, 8); lease != 0 {
			t.Error("pages are leased while a mutation may still be applied")
		}
		f.wantCalls("await returned", "acquire", "await returned", "acquire")
	})
}

// The master queues an Acquire behind the recall of a lease that another reply has brought.
func TestARecallDoesNotWaitForAnAcquireInFlight(t *testing.T) {
	run(t, func(f *fixture) {
		f.acquire = func(_ context.Context, ino proto.InodeID) (*pb.AcquireReply, error) {
			f.give(exclusive, file(ino))
			if f.recall(noLease, ino); len(f.TakeReturned()) != 1 {
				t.Error("the recall was not answered")
			}
			return &pb.AcquireReply{Attr: &pb.Attr{Inode: 7, Nlink: 1}, Grants: &pb.Grants{Exclusive: []uint64{7}, Recalls: 1}}, nil
		}
		release, held, err := f.Pin(f.ctx, &f.fakes, 7, false)
		if err != nil || !held {
			t.Fatalf("held %v, error %v", held, err)
		}
		release()
	})
}

func TestAFailedAcquireLeavesNoPin(t *testing.T) {
	run(t, func(f *fixture) {
		f.acquire = func(_ context.Context, ino proto.InodeID) (*pb.AcquireReply, error) {
			f.give(exclusive, file(ino)) // with the reply to another request
			return nil, proto.Interrupted
		}
		if _, _, err := f.Pin(f.ctx, &f.fakes, 7, false); err == nil {
			t.Error("no error")
		}
		if f.recall(noLease, 7); len(f.TakeReturned()) != 1 {
			t.Error("the recall was not answered")
		}
	})
}

func TestEvictionSparesPinnedLeasesAndIgnoresLateGrants(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(exclusive, file(1))
		release, _, _ := f.Pin(f.ctx, &f.fakes, 1, false)
		defer release()
		for ino := proto.InodeID(2); ino < 300; ino++ {
			f.give([]pb.LeaseMode{shared, exclusive}[ino%2], file(ino))
		}
		synctest.Wait()
		returned := 0
		for _, r := range f.TakeReturned() {
			returned += len(r.Inodes)
		}
		if len(f.held) > f.cfg.MaxLeases || returned+len(f.held) != 299 || f.Lease(1) == nil {
			t.Errorf("%d leases held and %d returned; pinned one: %v", len(f.held), returned, f.Lease(1) != nil)
		}
		if f.give(shared, file(2)); f.Lease(2) != nil {
			t.Error("a grant that may predate the eviction counts")
		}
	})
}

// Reserved inodes count as open, so unused ones would otherwise exist as long as the client.
func TestReservedInodesAreGivenBack(t *testing.T) {
	run(t, func(f *fixture) {
		f.pool.files, f.pool.others = map[uint32][]reserved{0: {{ino: 1}, {ino: 2}}}, []reserved{{ino: 3}, {ino: 4}}
		f.Recall(&pb.Recall{Number: 1, Inodes: []uint64{1, 4}, Unnamed: true})
		f.wantPool([]proto.InodeID{2, 3}, []proto.InodeID{1, 4})
	})
}

func TestReservedFilesWithAnUnreachableHeadAreGivenBack(t *testing.T) {
	run(t, func(f *fixture) {
		on := func(head, tail proto.NodeID) chunkmap.Location {
			return chunkmap.Location{Chain: []pipeline.Hop{{Node: head}, {Node: tail}}}
		}
		f.pool.files, f.pool.others = map[uint32][]reserved{0: {{1, on(7, 8)}, {2, on(8, 7)}, {3, on(7, 9)}}}, []reserved{{ino: 4}}
		f.AvoidHead(7)
		f.wantPool([]proto.InodeID{2, 4}, []proto.InodeID{1, 3})
	})
}

func TestReservedInodesThatCannotBeUsed(t *testing.T) {
	for _, test := range []struct {
		meanwhile    func(*fixture)
		kept, closed []proto.InodeID
	}{
		{func(f *fixture) { f.recall(noLease, 1) }, []proto.InodeID{2, 3}, []proto.InodeID{1, 4}},
		{func(f *fixture) { f.welcome(2, true) }, nil, []proto.InodeID{1, 2, 3, 4}},
		{func(f *fixture) { f.Suspend() }, nil, []proto.InodeID{1, 2, 3, 4}},
	} {
		run(t, func(f *fixture) {
			go f.Cache.reserve(&pb.ReserveRequest{})
			synctest.Wait()
			test.meanwhile(f)
			f.fakes.reserve <- &pb.ReserveReply{
				Files: []uint64{1, 2}, Chunks: []*pb.ChunkLocation{{}, {}}, Others: []uint64{3, 4},
				Grants: &pb.Grants{Exclusive: []uint64{1, 2, 3}},
			}
			f.wantPool(test.kept, test.closed)
		})
	}
}

func (f *fixture) wantPool(kept, closed []proto.InodeID) {
	f.t.Helper()
	synctest.Wait()
	var got []proto.InodeID
	f.pool.each(func(ino proto.InodeID) { got = append(got, ino) })
	if !slices.Equal(got, kept) || !slices.Equal(f.unreserved, closed) {
		f.t.Errorf("kept %v and closed %v, want %v and %v", got, f.unreserved, kept, closed)
	}
}

// The master still takes the inode for unnamed, but the kernel can reach it.
func TestReservedInodeThatHasANameByNow(t *testing.T) {
	run(t, func(f *fixture) {
		f.ownDir(dir(1))
		named, removed := f.create(root, Key{1, "a"}, posix.TypeRegular), f.create(root, Key{1, "b"}, posix.TypeRegular)
		f.Remove(root, Key{1, "b"}, false)
		f.Recall(&pb.Recall{Number: 1, Inodes: []uint64{uint64(removed)}, Unnamed: true})
		f.wantCalls("drain", "deleted")
		f.Recall(&pb.Recall{Number: 2, Inodes: []uint64{uint64(named)}, Unnamed: true})
		synctest.Wait()
		if !slices.Contains(f.calls, "revoke") || len(f.TakeReturned()) != 2 {
			t.Errorf("calls %q", f.calls)
		}
	})
}

func TestRecallNumberOfAnOldMasterIsNotSentToTheNext(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(exclusive, file(7))
		release, _, err := f.Pin(f.t.Context(), &f.fakes, 7, false)
		if err != nil {
			f.t.Fatal(err)
		}
		f.recall(noLease, 7)
		f.Suspend()
		f.welcome(2, true)
		release()
		synctest.Wait()
		if returned := f.TakeReturned(); len(returned) != 1 || returned[0].Number != 0 {
			f.t.Errorf("returned %v", returned)
		}
	})
}

func TestRepeatedHelloInvalidatesOnlyWhatIsNew(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(shared, file(7))
		f.give(exclusive, file(8))
		f.PageGeneration(7)
		f.PageGeneration(8)
		f.Suspend()
		f.wantCalls("discard")
		if f.PageGeneration(7) != 0 {
			t.Error("the kernel may cache under a shared lease before the Welcome")
		}
		f.Suspend()
		f.wantCalls()

		f.recall(shared, 8) // the next Hello no longer claims it
		f.calls = nil
		f.Suspend()
		f.wantCalls("discard")

		f.welcome(1, true)
		f.Suspend()
		f.wantCalls("discard", "discard")
	})
}

// A recall that has begun to flush starts over if it must drop the pages after all, and then waits for their
// write-backs.
func TestWriteBackGoesAheadWhenARecallStartsOver(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(exclusive, file(2))
		generation := f.PageGeneration(2)
		f.revokeHangs, f.flushing = true, make(chan struct{})
		f.recall(shared, 2)
		pinned := false
		go func() {
			if release, _, err := f.Pin(f.t.Context(), &f.fakes, 2, true); err == nil {
				pinned = true
				release()
			}
		}()
		f.recall(noLease, 2)
		close(f.flushing)
		synctest.Wait()
		owned := f.OwnsPages(2, generation)
		if synctest.Wait(); !owned || !pinned {
			t.Errorf("the recall waits for the write-back: %v; that has the lease: %v", owned, pinned)
		}
	})
}
