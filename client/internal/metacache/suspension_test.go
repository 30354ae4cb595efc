package metacache

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// awaitSuspended starts the wait that AcquireShared must ask for, and checks that it blocks.
func (f *fixture) awaitSuspended(ctx context.Context, ino proto.InodeID) <-chan error {
	f.t.Helper()
	lease, recovered, err := f.AcquireShared(ctx, &f.fakes, ino)
	if lease != 0 || recovered == nil || err != nil {
		f.t.Fatalf("lease %d, must wait: %t, error %v", lease, recovered != nil, err)
	}
	result := make(chan error, 1)
	go func() { result <- recovered(ctx) }()
	if synctest.Wait(); len(result) > 0 {
		f.t.Fatalf("the wait ended early: %v", <-result)
	}
	return result
}

func grantShared(_ context.Context, ino proto.InodeID) (*pb.AcquireReply, error) {
	return &pb.AcquireReply{Attr: &pb.Attr{Inode: uint64(ino), Nlink: 1}, Grants: &pb.Grants{Shared: []uint64{uint64(ino)}}}, nil
}

func TestPagesWaitForTheSession(t *testing.T) { // G3
	for name, suspend := range map[string]func(*fixture){
		"Hello":     func(f *fixture) { f.Suspend() },
		"keepalive": func(*fixture) { time.Sleep(leaseTime) },
		"expiry":    func(f *fixture) { f.Cache.Expire() },
		"lost during a recall": func(f *fixture) {
			f.revokeHangs = true // as when it waits for a request that waits for this read
			f.recall(noLease, 5)
			f.Suspend()
		},
	} {
		t.Run(name, func(t *testing.T) {
			run(t, func(f *fixture) {
				f.acquire = grantShared
				f.give(shared, file(5))
				suspend(f)
				leased, unleased := f.awaitSuspended(f.ctx, 5), f.awaitSuspended(f.ctx, 6)
				f.welcome(2, true)
				for ino, result := range map[proto.InodeID]<-chan error{5: leased, 6: unleased} {
					if err := <-result; err != nil {
						f.t.Fatal(err)
					}
					if lease, recovered, err := f.AcquireShared(f.ctx, &f.fakes, ino); lease == 0 || recovered != nil || err != nil {
						f.t.Errorf("inode %d: lease %d, must wait: %t, error %v", ino, lease, recovered != nil, err)
					}
				}
			})
		})
	}
}

func TestTheWaitForTheSessionEnds(t *testing.T) {
	for want, end := range map[proto.Kind]func(*fixture, context.CancelFunc){
		proto.Timeout:         func(*fixture, context.CancelFunc) {},
		proto.Interrupted:     func(_ *fixture, cancel context.CancelFunc) { cancel() },
		proto.Unauthenticated: func(f *fixture, _ context.CancelFunc) { f.Refused(proto.Unauthenticated) },
	} {
		run(t, func(f *fixture) {
			ctx, cancel := context.WithCancel(f.ctx)
			defer cancel()
			f.Suspend()
			result := f.awaitSuspended(ctx, 5)
			end(f, cancel)
			if err := <-result; proto.KindOf(err) != want {
				f.t.Errorf("got %v, want %v", err, want)
			}
		})
	}
}
