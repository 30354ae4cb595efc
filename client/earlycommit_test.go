package client

import (
	"context"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

// behindMaster hears of changes that this client answers itself, all durable at once.
type behindMaster struct {
	grpc.ClientStream
	told    chan *pb.ChangesBehind
	answers chan uint64
}

// intercept is an option of connect that puts m in the place of the master's ChangeBehind.
func (m *behindMaster) intercept(o *Options) {
	o.DialOptions = append(o.DialOptions, grpc.WithStreamInterceptor(func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if method != pb.Master_ChangeBehind_FullMethodName {
			return next(ctx, desc, conn, method, opts...)
		}
		context.AfterFunc(ctx, func() { close(m.answers) })
		return m, nil
	}))
}

func (m *behindMaster) SendMsg(msg any) error {
	var durable uint64
	if message := msg.(*pb.ChangesBehind); len(message.Changes) > 0 {
		m.told <- message
		durable = message.First + uint64(len(message.Changes)) - 1
	}
	m.answers <- durable
	return nil
}

func (m *behindMaster) RecvMsg(msg any) error {
	durable, ok := <-m.answers
	if !ok {
		return io.EOF
	}
	msg.(*pb.DurableBehind).Durable = durable
	return nil
}

// syncedFile is a file of so many bytes that its client commits without asking from now on.
func syncedFile(t *testing.T, size int) (*memcluster.Cluster, *File, *behindMaster) {
	t.Helper()
	cluster := memcluster.Start(t, memcluster.Options{LeaseTime: testLease})
	m := &behindMaster{told: make(chan *pb.ChangesBehind, 100), answers: make(chan uint64, 100)}
	c := connect(t, cluster, checked, m.intercept, func(o *Options) { o.NamesBehind = true })
	f := create(t, c, "/f")
	mustWrite(t, f, noise(1, size), 0)
	must(t, f.Sync(t.Context()))
	for len(m.told) > 0 {
		<-m.told
	}
	return cluster, f, m
}

// G1: a sync has the time of a write within the file on its way to stable storage beside the bytes, and a
// new size behind them.
func TestTheTimeOfAWriteIsCommittedAheadOfIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, f, master := syncedFile(t, 8192)
		proceed := make(chan struct{})
		for _, n := range cluster.Nodes {
			n.Hook(func(op string, _ uuid.UUID, _ uint64, _ int) error {
				if op == "write" {
					<-proceed
				}
				return nil
			})
		}
		sync := func(data []byte, at int64, ahead int) {
			t.Helper()
			mustWrite(t, f, data, at)
			done := make(chan error, 1)
			go func() { done <- f.Sync(context.Background()) }()
			synctest.Wait()
			if got := len(master.told); got != ahead {
				t.Errorf("%d messages before the bytes are there, want %d", got, ahead)
			}
			select {
			case err := <-done:
				t.Errorf("it was synced before the bytes are there: %v", err)
			default:
			}
			proceed <- struct{}{}
			proceed <- struct{}{}
			proceed <- struct{}{}
			must(t, <-done)
			if len(master.told) != 1 {
				t.Fatalf("%d messages to the master", len(master.told))
			}
			message := <-master.told
			change := message.Changes[0]
			if ahead == 1 && (change.Size != 0 || !message.TellDurable) || ahead == 0 && change.Size != uint64(at)+uint64(len(data)) || len(change.Chunks) != 1-ahead {
				t.Errorf("told %v", message)
			}
		}
		sync(noise(2, 100), 4000, 1)
		sync(noise(3, 100), 8192, 0) // the file becomes longer
		sync(noise(4, 8292), 0, 1)
		must(t, f.Close())
		if len(master.told) != 0 {
			t.Errorf("the close told %v", <-master.told)
		}
	})
}

// After an fdatasync the master may not know when the file was written, but nobody is told an older time.
func TestTheTimeOfAWriteAfterFdatasync(t *testing.T) { // G3
	synctest.Test(t, func(t *testing.T) {
		cluster := leasing(t)
		a, b := connect(t, cluster, checked), connect(t, cluster, checked)
		f := create(t, a, "/f")
		defer f.Close()
		mustWrite(t, f, noise(1, 8192), 0)
		must(t, f.Sync(t.Context()))
		before := f.Attr().Mtime
		time.Sleep(time.Millisecond) // fake time does not pass by itself
		mustWrite(t, f, noise(2, 4096), 4096)
		commits := cluster.Count("Commit")
		must(t, f.SyncData(t.Context()))
		if cluster.Count("Commit") != commits {
			t.Error("the master was told")
		}
		attr, err := b.Stat(t.Context(), "/f")
		must(t, err)
		if want := f.Attr().Mtime; !attr.Mtime.Equal(want) || !want.After(before) {
			t.Errorf("written at %v, last before that at %v; others are told %v", want, before, attr.Mtime)
		}
	})
}
