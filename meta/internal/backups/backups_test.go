package backups

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// world is a master's log and its chunkservers.
type world struct {
	*Distributor
	t *testing.T

	mu       sync.Mutex
	index    uint64
	serving  bool
	content  []byte
	nodes    []*pb.NodeStatus
	faults   map[proto.NodeID]error // context.DeadlineExceeded: it stalls
	received map[proto.NodeID][]byte
	opened   []time.Duration
}

func withHosts(t *testing.T, hosts string, test func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{t: t, index: 1, serving: true, faults: map[proto.NodeID]error{}, received: map[proto.NodeID][]byte{}}
		w.content = make([]byte, 2*pieceSize+storedbackup.DigestSize/2)
		for i := range w.content {
			w.content[i] = byte(i % 251)
		}
		for i, host := range hosts {
			w.nodes = append(w.nodes, &pb.NodeStatus{Node: uint32(i + 1), Host: string(host), Alive: true, Process: &pb.NodeProcess{KeepsBackups: true}})
		}
		w.Distributor = New(Config{
			Applied: 1, Every: time.Hour, Log: slog.New(slog.DiscardHandler), Now: time.Now, Nodes: w.list, Open: w.open, Send: w.send,
			Serving: func() (serving bool) { w.change(func() { serving = w.serving }); return serving },
		})
		go w.Run(t.Context())
		test(w)
	})
}

func (w *world) change(do func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	do()
}

func (w *world) list() (nodes []*pb.NodeStatus) {
	w.change(func() {
		for _, n := range w.nodes {
			nodes = append(nodes, protobuf.CloneOf(n))
		}
	})
	return nodes
}

func (w *world) open(context.Context) Source {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.opened = append(w.opened, time.Since(w.started))
	return Source{
		Backup:  &pb.StoredBackup{Start: 1, Index: w.index, Taken: time.Now().Unix()},
		Write:   func(to io.Writer) error { _, err := to.Write(w.content); return err },
		Seal:    func(digest []byte) ([]byte, error) { return digest, nil },
		Release: func() {},
	}
}

func (w *world) send(ctx context.Context, node proto.NodeID, piece *pb.StoreBackup) (err error) {
	if w.change(func() { err = w.faults[node] }); err == context.DeadlineExceeded {
		<-ctx.Done()
	}
	if err != nil {
		return err
	}
	w.change(func() {
		if w.received[node] = append(w.received[node][:piece.Offset], piece.Data...); piece.Last {
			if !bytes.Equal(w.received[node], w.content) || !bytes.Equal(piece.Backup.Mac, w.content[len(w.content)-storedbackup.DigestSize:]) {
				w.t.Errorf("chunkserver %d has received other bytes", node)
			}
			w.nodes[node-1].Process.Backup = piece.Backup
		}
	})
	return nil
}

// pass logs the command every second, unless it is nil.
func (w *world) pass(d time.Duration, c state.Command) {
	for ; d > 0; d -= time.Second {
		if c != nil {
			w.change(func() { w.index++; w.Applied(c, w.index) })
		}
		time.Sleep(time.Second)
		synctest.Wait()
	}
}

func (w *world) want(nodes string, failing bool) {
	w.t.Helper()
	if s := w.Status(w.list()); fmt.Sprint(s.Nodes) != nodes || (s.Fault != "") != failing {
		w.t.Errorf("after %v: %v; want it on %s, and a fault: %v", time.Since(w.started), s, nodes, failing)
	}
}

func TestIntervalGrowsAndIdleRoundsAreSkipped(t *testing.T) {
	withHosts(t, "abc", func(w *world) {
		w.pass(5*time.Hour, &state.Make{})
		gaps := slices.Clone(w.opened)
		for i := len(gaps) - 1; i > 0; i-- {
			gaps[i] -= gaps[i-1]
		}
		if gaps[0] != minFirst || gaps[len(gaps)-1] != time.Hour || len(gaps) > 15 || !slices.IsSorted(gaps) {
			t.Errorf("the intervals are %v", gaps)
		}
		if w.Status(w.list()).Current {
			t.Error("an outdated backup is called current")
		}
		w.pass(3*time.Hour, &state.OpenSession{})
		if len(w.opened) != len(gaps)+1 || !w.Status(w.list()).Current {
			t.Errorf("an idle cluster took backups at %v", w.opened[len(gaps):])
		}
	})
}

func TestCopiesAreOnDistinctHostsAndAreReplaced(t *testing.T) {
	withHosts(t, "aabbcd", func(w *world) {
		w.change(func() { w.nodes[5].Process = nil }) // an older release
		w.pass(time.Minute, nil)
		w.want("[1 3 5]", false)
		w.change(func() { w.nodes[0].Alive, w.nodes[4].Alive = false, false })
		w.pass(minFirst, nil)
		w.want("[2 3 4]", false)
	})
}

func TestAMasterInDoubtSendsNothing(t *testing.T) {
	withHosts(t, "abc", func(w *world) {
		w.change(func() { w.serving = false })
		w.pass(time.Hour, nil)
		w.want("[]", false)
	})
}

func TestAStalledChunkserverIsReplaced(t *testing.T) {
	withHosts(t, "abcd", func(w *world) {
		w.change(func() { w.faults[2] = context.DeadlineExceeded })
		w.pass(pieceTimeout+2*minFirst, nil)
		w.want("[1 3 4]", false)
	})
}

func TestLastingFailuresAreReported(t *testing.T) {
	withHosts(t, "abcde", func(w *world) {
		w.change(func() {
			for _, n := range w.nodes {
				w.faults[proto.NodeID(n.Node)] = proto.NoSpace
			}
		})
		w.pass(time.Minute, nil)
		w.want("[]", false)
		w.pass(warnAfter, nil)
		w.want("[]", true)
		if len(w.opened) > 12 {
			t.Errorf("attempts at %v", w.opened)
		}
		w.change(func() { delete(w.faults, 5) })
		w.pass(4*warnAfter, nil)
		w.want("[5]", false)
	})
}
