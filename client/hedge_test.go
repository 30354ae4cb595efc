package client

import (
	"bytes"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

// The first replica hangs. The second one's reply is used, and the late reply goes nowhere.
func TestSlowReplicaIsHedged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{})
		f, want := written(t, cluster, 300_000)
		hung := make(chan struct{})
		var release sync.Once
		defer release.Do(func() { close(hung) })
		var asked atomic.Int32
		for _, n := range cluster.Nodes {
			n.Hook(func(op string, _ uuid.UUID, _ uint64, _ int) error {
				if op == "read" && asked.Add(1) == 1 {
					<-hung
				}
				return nil
			})
		}
		got := make([]byte, len(want))
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("read: %v, right bytes %v", err, bytes.Equal(got, want))
		}
		if asked.Load() != 2 {
			t.Errorf("%d replicas were asked", asked.Load())
		}
		clear(got)
		release.Do(func() { close(hung) })
		for range 20 {
			if _, err := f.ReadAt(make([]byte, 10), 0); err != nil {
				t.Fatal(err)
			}
		}
		if !bytes.Equal(got, make([]byte, len(got))) {
			t.Error("an answer that was overtaken was written to the reader's memory")
		}
	})
}

// When the first fails after the second was asked, the second's answer counts; and when both
// find damage, the third does, and both are reported.
func TestHedgeWhenReplicasFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster := memcluster.Start(t, memcluster.Options{})
		f, want := written(t, cluster, 5000)
		var asked atomic.Int32
		both := make(chan struct{})
		for _, n := range cluster.Nodes {
			n.Hook(func(op string, _ uuid.UUID, _ uint64, _ int) error {
				if op != "read" {
					return nil
				}
				switch asked.Add(1) {
				case 1:
					<-both
				case 2:
					close(both)
				default:
					return nil
				}
				return proto.E(proto.DataCorrupt, "read", "", "")
			})
		}
		got := make([]byte, 5000)
		if _, err := f.ReadAt(got, 0); err != nil || !bytes.Equal(got, want) {
			t.Fatal(err)
		}
		eventually(t, "both are reported", func() bool { return len(cluster.Corrupt()) == 2 })
	})
}
