package client

import (
	"bytes"
	"sync"
	"testing"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client/clienttest"
	"github.com/distrifs/distrifs/proto"
)

func fileAtLevel(t *testing.T, level proto.FeatureLevel, data []byte) (*clienttest.Cluster, *File) {
	t.Helper()
	cluster := clienttest.New(t, clienttest.Options{LeaseTime: testLease, FeatureLevel: level})
	f := create(t, connect(t, cluster), "/f")
	mustWrite(t, f, data, 0)
	must(t, f.Sync(t.Context()))
	return cluster, f
}

func TestTruncationFreesTheTail(t *testing.T) {
	for level, want := range map[proto.FeatureLevel]int{proto.FeatureLevel1: 0, proto.FeatureLevel2: 1} {
		data := noise(1, 900_000)
		cluster, f := fileAtLevel(t, level, data)
		must(t, f.Truncate(t.Context(), 5000))
		if got := cluster.Nodes[0].Count("zero"); got != want || !bytes.Equal(contents(t, f), data[:5000]) {
			t.Errorf("level %d: %d punches, want %d, or the contents differ", level, got, want)
		}
	}
}

func TestFailureToFreeTheTailIsNoError(t *testing.T) {
	cluster, f := fileAtLevel(t, proto.FeatureLevel2, noise(1, 900_000))
	failNodes(cluster, "zero", proto.NoSpace)
	must(t, f.Truncate(t.Context(), 5000))
	must(t, f.Close())
}

// A read that a truncation overtakes returns the old bytes or none, never the zeros.
func TestReadOvertakenByTruncation(t *testing.T) {
	for _, sameClient := range []bool{true, false} {
		data := noise(1, 900_000)
		cluster, f := fileAtLevel(t, proto.FeatureLevel2, data)
		reader := f
		if !sameClient {
			reader = open(t, connect(t, cluster), "/f", unix.O_RDONLY)
		}
		truncate := sync.OnceValue(func() error { return f.Truncate(t.Context(), 5000) })
		for _, n := range cluster.Nodes {
			n.Hook(func(op string, _ uuid.UUID, _ uint64, _ int) error {
				if op == "read" {
					return truncate()
				}
				return nil
			})
		}
		p := make([]byte, 1000)
		if n, err := reader.ReadAt(p, 500_000); !bytes.Equal(p[:n], data[500_000:][:n]) {
			t.Errorf("same client %v: %d wrong bytes, %v", sameClient, n, err)
		}
		must(t, truncate())
	}
}
