package client

import (
	"context"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
	"github.com/distrifs/distrifs/test/memcluster"
)

// fakeGroup makes one master look like several members. A test sends each member's views.
type fakeGroup map[string]chan *pb.MasterView

func newFakeGroup() fakeGroup {
	return fakeGroup{"a:1": make(chan *pb.MasterView, 1), "b:1": make(chan *pb.MasterView, 1)}
}

// show makes a member serve in an epoch or, if that is 0, lack a quorum.
func (g fakeGroup) show(address string, epoch uint64) {
	g[address] <- &pb.MasterView{Serving: epoch != 0, Epoch: epoch, Address: address, Addresses: []string{"a:1", "b:1"}, Reason: "no quorum"}
}

func (g fakeGroup) options(cluster *memcluster.Cluster) Options {
	dial := func(ctx context.Context, _ string) (net.Conn, error) {
		return cluster.Dial(ctx, memcluster.MasterAddress)
	}
	watch := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (grpc.ClientStream, error) {
		if method != pb.Masters_Watch_FullMethodName {
			return next(ctx, desc, conn, method, opts...)
		}
		return &fakeWatch{ctx: ctx, views: g[strings.TrimPrefix(conn.Target(), "passthrough:///")]}, nil
	}
	return Options{Dial: cluster.Dial, DialOptions: []grpc.DialOption{grpc.WithContextDialer(dial), grpc.WithStreamInterceptor(watch)}}
}

type fakeWatch struct {
	grpc.ClientStream
	ctx   context.Context
	views chan *pb.MasterView
}

func (w *fakeWatch) SendMsg(any) error { return nil }
func (w *fakeWatch) CloseSend() error  { return nil }

func (w *fakeWatch) RecvMsg(message any) error {
	select {
	case view := <-w.views:
		protobuf.Merge(message.(*pb.MasterView), view)
		return nil
	case <-w.ctx.Done():
		return w.ctx.Err()
	}
}

// The clock is simulated, so any time after the election is a retry delay.
func TestClientResumesAsSoonAsThereIsALeader(t *testing.T) {
	for _, election := range []time.Duration{0, 3 * time.Millisecond, 2005 * time.Millisecond, 13 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			cluster, group := memcluster.Start(t, memcluster.Options{Replicas: 1}), newFakeGroup()
			group.show("a:1", 1)
			c, err := Dial(t.Context(), "a:1", group.options(cluster))
			must(t, err)
			f := create(t, c, "before")
			synctest.Wait()

			cluster.RestartMaster()
			group.show("a:1", 0)
			time.Sleep(time.Second)
			began := time.Now()
			time.AfterFunc(election, func() { group.show("b:1", 2) })
			mustWrite(t, f, []byte("hello"), 0)
			must(t, f.Close())
			must(t, create(t, c, "after").Close())
			if late := time.Since(began) - election; late != 0 {
				t.Errorf("after an election of %v, calls resumed %v late", election, late)
			}
			must(t, c.Close())
		})
	}
}

func TestDialSaysWhyThereIsNoLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		group := newFakeGroup()
		group.show("a:1", 0)
		opts := group.options(memcluster.Start(t, memcluster.Options{Replicas: 1}))
		opts.DialTimeout = time.Second
		_, err := Dial(t.Context(), "a:1,b:1", opts)
		if proto.KindOf(err) != proto.Unavailable || !strings.Contains(err.Error(), "a:1: no quorum; b:1: unreachable") {
			t.Errorf("Dial: %v", err)
		}
	})
}
