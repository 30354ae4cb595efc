//go:build slow

package state

import (
	"encoding/hex"
	"flag"
	"io"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

var namesGiB = flag.Float64("names.gib", 16.5, "GiB of directory entries for BenchmarkManyNames")

// BenchmarkManyNames fills one state with more names than one arena has room for, under a snapshot.
// They are hard links of 255 bytes. It looks all of them up, and writes a checkpoint. It needs about a
// tenth more memory than the names take:
//
//	go test -tags slow -run '^$' -bench ManyNames -benchtime 1x -timeout 0 ./meta/internal/state
func BenchmarkManyNames(b *testing.B) {
	const perDir, entryBytes = 50_000, 264
	defer debug.SetGCPercent(debug.SetGCPercent(5))
	s, total := New(), int(*namesGiB*(1<<30)/entryBytes)
	must := func(c Command) Result {
		r := s.Apply(0, c)
		if r.Kind != proto.OK {
			b.Fatalf("%T after %d MiB: %v", c, s.Stats().Memory.Arena>>20, r.Kind)
		}
		return r
	}
	name := []byte(strings.Repeat("n", proto.MaxName))
	nameOf := func(i int) []byte {
		hex.Encode(name, []byte{byte(i >> 24), byte(i >> 16), byte(i >> 8), byte(i)})
		return name
	}
	began := time.Now()
	done := func(what string) {
		b.ReportMetric(time.Since(began).Seconds(), "s-to-"+what)
		began = time.Now()
	}
	must(&Init{Cluster: proto.ClusterID{1}, ChunkSize: proto.DefaultChunkSize, Replicas: 1, MinReplicas: 1, Seed: 42})
	must(&RaiseFeatureLevel{Level: 15})
	var dirs, files []proto.InodeID
	link := &Link{}
	for i := range total {
		if i%perDir == 0 {
			link.Parent = must(&Make{Parent: top, Name: numbered(i), Mode: typeDir}).Inode
			link.Inode = must(&Make{Parent: link.Parent, Name: []byte("file"), Mode: typeFile}).Inode
			dirs, files = append(dirs, link.Parent), append(files, link.Inode)
		}
		link.Name = nameOf(i)
		must(link)
	}
	done("create")

	snapshot := must(&CreateSnapshot{Name: "s"}).Snapshot
	must(&ReadySnapshot{ID: snapshot})
	for d, dir := range dirs {
		must(&Rename{Parent: dir, Name: nameOf(d * perDir), NewParent: dir, NewName: []byte("renamed")})
	}
	for i := range total {
		dir, want := dirs[i/perDir], files[i/perDir]
		if i%perDir == 0 {
			dir, want = proto.SnapshotInode(dir, snapshot), proto.SnapshotInode(want, snapshot)
		}
		if attr, kind := s.Lookup(dir, nameOf(i), root); kind != proto.OK || attr.Inode != want {
			b.Fatalf("name %d leads to %v (%v), want %v", i, attr.Inode, kind, want)
		}
	}
	done("look-up")

	size, err := s.Snapshot().WriteTo(io.Discard)
	if err != nil || size < int64(total)*proto.MaxName {
		b.Fatalf("a checkpoint of %d bytes: %v", size, err)
	}
	done("checkpoint")
	fullest, _ := Fullest(s)
	b.ReportMetric(float64(total), "names")
	b.ReportMetric(float64(s.Stats().Memory.Arena)/(1<<30), "GiB")
	b.ReportMetric(100*fullest.Share(), "%-of-limit")
}
