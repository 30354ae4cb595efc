package metacache

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/internal/chunkmap"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestABusyWriterFinishesItsTurn(t *testing.T) {
	for name, test := range map[string]struct {
		keep       pb.LeaseMode
		writing    time.Duration
		wantAnswer time.Duration
	}{
		"busy":     {noLease, time.Second, turnTime},
		"idle":     {noLease, 0, turnCheck},
		"a reader": {shared, time.Second, 0},
	} {
		run(t, func(f *fixture) {
			f.fakes.acquire = func(context.Context, proto.InodeID) (*pb.AcquireReply, error) {
				return &pb.AcquireReply{Attr: &pb.Attr{Inode: 7, Nlink: 1}, Grants: &pb.Grants{Exclusive: []uint64{7}}}, nil
			}
			for range 1 + busyWrites {
				release, _, _ := f.Pin(f.t.Context(), &f.fakes, 7, false)
				release()
			}
			took := f.answerTime(test.keep, func(elapsed time.Duration) {
				if elapsed < min(test.writing, turnTime) {
					release, _, _ := f.Pin(f.t.Context(), &f.fakes, 7, false)
					release()
				}
			})
			if took != test.wantAnswer {
				t.Errorf("%s: answered after %v, want %v", name, took, test.wantAnswer)
			}
		})
	}
}

// answerTime recalls inode 7, and returns how long the answer takes. It calls use meanwhile.
func (f *fixture) answerTime(keep pb.LeaseMode, use func(elapsed time.Duration)) time.Duration {
	began := time.Now()
	for f.recall(keep, 7); len(f.TakeReturned()) == 0; synctest.Wait() {
		time.Sleep(turnCheck / 4)
		use(time.Since(began))
	}
	return time.Since(began)
}

func TestAnInterruptedReaderGetsATurn(t *testing.T) {
	for name, test := range map[string]struct {
		interrupted    bool
		pause, reading time.Duration
		wantAnswer     time.Duration
	}{
		"never interrupted":    {false, 0, time.Second, 0},
		"interrupted long ago": {true, interruptedTime, time.Second, 0},
		"idle":                 {true, 0, 0, turnCheck},
		"one slow read":        {true, 0, 5*turnCheck + turnCheck/2, 7 * turnCheck},
		"a read that hangs":    {true, 0, time.Second, readTurnTime},
	} {
		run(t, func(f *fixture) {
			f.give(shared, file(7))
			end := f.BeginRead(7)
			if !test.interrupted {
				end()
				end = func() {}
			}
			f.answerTime(noLease, func(time.Duration) {})
			end()
			time.Sleep(test.pause)

			f.Admit(f.Begin(), &pb.Grants{Shared: []uint64{7}, Recalls: 1})
			if end = func() {}; test.reading > 0 {
				end = f.BeginRead(7)
			}
			took := f.answerTime(noLease, func(elapsed time.Duration) {
				if elapsed == test.reading {
					end()
				}
			})
			if took != test.wantAnswer {
				t.Errorf("%s: answered after %v, want %v", name, took, test.wantAnswer)
			}
		})
	}
}

func TestAnInterruptedWriterGetsATurnBeforeAReader(t *testing.T) {
	run(t, func(f *fixture) {
		f.fakes.acquire = func(context.Context, proto.InodeID) (*pb.AcquireReply, error) {
			return &pb.AcquireReply{Attr: &pb.Attr{Inode: 7, Nlink: 1}, Grants: &pb.Grants{Exclusive: []uint64{7}, Recalls: 1}}, nil
		}
		write := func() {
			release, _, _ := f.Pin(f.t.Context(), &f.fakes, 7, false)
			release()
		}
		release, _, _ := f.Pin(f.t.Context(), &f.fakes, 7, false)
		f.recall(shared, 7)
		go write() // waits for the recall, and acquires the lease again
		synctest.Wait()
		release()
		synctest.Wait()
		f.TakeReturned()
		took := f.answerTime(shared, func(elapsed time.Duration) {
			if elapsed < turnTime {
				write()
			}
		})
		if took != turnTime {
			t.Errorf("answered after %v, want %v", took, turnTime)
		}
	})
}

// G4: the master does not recall a client's leases for its own mutations.
func TestAGrantThatAnUnlinkOvertookIsIgnored(t *testing.T) {
	run(t, func(f *fixture) {
		key, lookup := Key{1, "a"}, f.Begin()
		f.BeginEntryMutation(key).End(nil, nil)
		reply := f.Admit(lookup, &pb.Grants{Shared: []uint64{1, 7}})
		reply.PutEntry(key, 7, 1)
		reply.PutAttr(new(file(7)))
		if _, ok := f.Lookup(key); ok {
			t.Error("the removed entry is cached")
		}
	})
}

func TestWhatEndsASearchLease(t *testing.T) {
	for name, end := range map[string]func(*fixture){
		"a recall":       func(f *fixture) { f.recall(noLease, 1) },
		"an own chmod":   func(f *fixture) { f.BeginAttrMutation(1).End(nil, nil) },
		"a new stream":   func(f *fixture) { f.Suspend(); f.welcome(1, true) },
		"the lease time": func(*fixture) { time.Sleep(leaseTime) },
	} {
		run(t, func(f *fixture) {
			f.Admit(f.Begin(), &pb.Grants{Search: []uint64{1}}).PutAttr(new(dir(1)))
			f.BeginEntryMutation(Key{1, "a"}).End(nil, nil)
			if _, ok := f.SearchAttr(1); !ok || f.hasAttr(1) {
				t.Fatal("a search lease must cover permissions alone, through changes of entries")
			}
			end(f)
			if _, ok := f.SearchAttr(1); ok {
				t.Errorf("it outlasts %s", name)
			}
		})
	}
}

func TestWhatEndsAnEntryUnderItsInodesLease(t *testing.T) {
	key := Key{1, "a"}
	for name, end := range map[string]func(*fixture){
		"a recall": func(f *fixture) { f.recall(noLease, 7) },
		"an own rename": func(f *fixture) {
			m := f.BeginEntryMutation(key)
			m.End(nil, nil)
			m.Touched(7)
			f.give(shared, file(7))
		},
		"an unknown outcome": func(f *fixture) {
			f.BeginEntryMutation(key).End(nil, proto.Unavailable)
			time.Sleep(2 * doubtTime)
			f.give(shared, file(7))
		},
	} {
		run(t, func(f *fixture) {
			reply := f.Admit(f.Begin(), &pb.Grants{Shared: []uint64{7}, Search: []uint64{1}, Entry: true})
			reply.PutEntry(key, 7, 1)
			reply.PutFiles([]fstypes.Attr{file(7)}, make([]chunkmap.First, 1))
			if found, _ := f.Lookup(key); found.Attr.Inode != 7 {
				t.Fatal("the entry is not cached")
			}
			end(f)
			if _, ok := f.Lookup(key); ok {
				t.Errorf("it outlasts %s", name)
			}
		})
	}
}

func TestSharedLeaseIsRequestedAgainWhileRecallsOvertakeIt(t *testing.T) { // G3
	for overtaking, wantLease := range map[uint64]bool{4 * maxShareAttempts: true, maxOvertakenShares: false} {
		run(t, func(f *fixture) {
			var recalls uint64
			f.acquire = func(_ context.Context, ino proto.InodeID) (*pb.AcquireReply, error) {
				g := &pb.Grants{Shared: []uint64{uint64(ino)}, Recalls: recalls}
				if recalls < overtaking {
					recalls++
					f.Recall(&pb.Recall{Number: recalls, Inodes: g.Shared})
				}
				return &pb.AcquireReply{Attr: &pb.Attr{Inode: uint64(ino)}, Grants: g}, nil
			}
			if lease, _, err := f.AcquireShared(f.t.Context(), &f.fakes, 5); err != nil || (lease != 0) != wantLease {
				f.t.Errorf("after %d recalls: lease %d, %v", overtaking, lease, err)
			}
		})
	}
}
