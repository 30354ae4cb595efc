package client

import (
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/memcluster"
)

func TestMain(m *testing.M) {
	pipeline.PoisonBuffers(os.Getenv("CLIENT_BENCH") == "") // L12
	invarianttest.Main(m)
}

var root = Cred{Umask: 0o022}

// connect dials a cluster; the client is closed with the test.
func connect(t testing.TB, cluster servers, change ...func(*Options)) *Client {
	t.Helper()
	opts := Options{
		Name: t.Name(), IOTimeout: 20 * time.Second,
		Dial: cluster.Dial, DialOptions: cluster.DialOptions(),
	}
	if busy, ok := cluster.(*busyCluster); ok {
		busy.beforeConnect(t, &opts)
	}
	for _, fn := range change {
		fn(&opts)
	}
	c, err := Dial(context.Background(), memcluster.MasterAddress, opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if !c.closed.Load() {
			_ = c.Close() // a test that cares closes it itself
		}
	})
	return c
}

func impatient(d time.Duration) func(*Options) {
	return func(o *Options) { o.IOTimeout = d }
}

// create makes a file in the root, open for reading and writing.
func create(t testing.TB, c *Client, name string) *File {
	t.Helper()
	f, err := c.Create(t.Context(), name)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func open(t testing.TB, c *Client, name string, flags int) *File {
	t.Helper()
	f, err := c.OpenFile(t.Context(), name, flags, 0)
	if err != nil {
		t.Fatal(err)
	}
	return f
}

func mustWrite(t testing.TB, f *File, p []byte, off int64) {
	t.Helper()
	if n, err := f.WriteAt(p, off); n != len(p) || err != nil {
		t.Fatalf("WriteAt(%d bytes, %d) = %d, %v", len(p), off, n, err)
	}
}

// contents reads a whole file.
func contents(t testing.TB, f *File) []byte {
	t.Helper()
	data := make([]byte, 0, min(f.Attr().Size, 64<<20)+4096)
	for { // in growing steps, so that read-ahead starts
		step := min(max(len(data), 4096), max(cap(data)-len(data), 4096))
		data = slices.Grow(data, step)
		n, err := f.ReadAt(data[len(data):][:step], int64(len(data)))
		if data = data[:len(data)+n]; err == io.EOF {
			return data
		}
		must(t, err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func wantKind(t testing.TB, what string, err error, kinds ...proto.Kind) {
	t.Helper()
	got := proto.KindOf(err)
	for _, kind := range kinds {
		if got == kind {
			return
		}
	}
	t.Fatalf("%s: %v, want one of %v", what, err, kinds)
}

// noise is n bytes that depend on the seed alone.
func noise(seed uint64, n int) []byte {
	src := rand.NewChaCha8([32]byte{byte(seed), byte(seed >> 8), byte(seed >> 16)})
	p := make([]byte, n)
	_, _ = src.Read(p)
	return p
}

// eventually waits for what background work brings about.
func eventually(t testing.TB, what string, ok func() bool) {
	t.Helper()
	for range 1000 {
		if ok() {
			return
		}
		time.Sleep(10 * time.Millisecond)
	}
	t.Fatal("never happened: " + what)
}

// spent is what has been spent in a cluster so far, by kind.
func spent(cluster *memcluster.Cluster) map[string]int {
	total := cluster.Counts()
	for _, n := range cluster.Nodes {
		for _, op := range []string{"read", "write", "zero", "sync"} {
			total["node "+op] += n.Count(op)
		}
		total["bytes read"] += int(n.Bytes("read"))
		total["bytes written"] += int(n.Bytes("write"))
	}
	for _, anytime := range []string{"Release", "KeepAlive"} { // many in one message, and nobody waits
		delete(total, anytime)
	}
	return total
}

// price runs fn and wants it to cost that and no more.
func price(t *testing.T, cluster *memcluster.Cluster, what string, fn func(), want map[string]int) {
	t.Helper()
	before := spent(cluster)
	fn()
	var got []string
	after := spent(cluster)
	for _, kind := range slices.Sorted(maps.Keys(after)) {
		if n := after[kind] - before[kind]; n > want[kind] {
			got = append(got, fmt.Sprintf("%d %s instead of %d", n, kind, want[kind]))
		}
	}
	if len(got) > 0 {
		t.Errorf("%s costs more: %s", what, strings.Join(got, ", "))
	}
}
