package client

import (
	"bytes"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

func leasedFile(t *testing.T, data []byte) (*memcluster.Cluster, *File) {
	t.Helper()
	cluster := leasing(t)
	f := create(t, connect(t, cluster), "/f")
	mustWrite(t, f, data, 0)
	must(t, f.Sync(t.Context()))
	return cluster, f
}

func TestTruncationFreesTheTail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		data := noise(1, 900_000)
		cluster, f := leasedFile(t, data)
		must(t, f.Truncate(t.Context(), 5000))
		if got := cluster.Nodes[0].Count("zero"); got != 1 || !bytes.Equal(contents(t, f), data[:5000]) {
			t.Errorf("%d punches, want 1, or the contents differ", got)
		}
	})
}

func TestFailureToFreeTheTailIsNoError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, f := leasedFile(t, noise(1, 900_000))
		failNodes(cluster, "zero", proto.NoSpace)
		must(t, f.Truncate(t.Context(), 5000))
		must(t, f.Close())
	})
}

// A read that a truncation overtakes returns the old bytes or none, never the zeros.
func TestReadOvertakenByTruncation(t *testing.T) {
	for _, sameClient := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			data := noise(1, 900_000)
			cluster, f := leasedFile(t, data)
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
		})
	}
}
