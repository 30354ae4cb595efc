package leases

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

var roomy = Limits{Held: 8 << 20, HeldBySession: 8 << 20}

// BenchmarkGrant grants leases of one session on a million inodes, again and again.
func BenchmarkGrant(b *testing.B) {
	const inodes = 1 << 20
	t := New(roomy, time.Now)
	t.Open(1)
	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	for ino := range proto.InodeID(inodes) {
		t.Grant(1, ino, Shared)
	}
	runtime.GC()
	runtime.ReadMemStats(&after)
	b.ReportAllocs()
	ino := proto.InodeID(0)
	for b.Loop() {
		ino = (ino + 7919) % inodes
		t.Grant(1, ino, Shared)
	}
	b.ReportMetric(float64(after.HeapAlloc-before.HeapAlloc)/inodes, "B/lease")
}

// BenchmarkClaim makes and releases the claim of a create in a directory that only its
// session has a lease on.
func BenchmarkClaim(b *testing.B) {
	t := New(roomy, time.Now)
	t.Open(1)
	for ino := range proto.InodeID(1 << 20) {
		t.Grant(1, ino, Shared)
	}
	b.ReportAllocs()
	var c Claim
	for b.Loop() {
		c.Reset()
		c.Session = 1
		c.Add(7, Write)
		if !t.Make(&c) {
			b.Fatal("it waits")
		}
		t.Release(&c)
	}
}

// BenchmarkSharedInode has many sessions lease one inode, and recalls it from all for a change.
func BenchmarkSharedInode(b *testing.B) {
	for _, sessions := range []proto.SessionID{100, 1000, 10_000} {
		b.Run(fmt.Sprint(uint64(sessions)), func(b *testing.B) {
			t := New(roomy, time.Now)
			for id := range sessions {
				t.Open(id + 1)
			}
			for b.Loop() {
				for id := range sessions {
					t.Grant(id+1, 7, Shared)
				}
				c := claims(t, 0, Write, 7)
				for _, id := range t.News() {
					answers(t, id)
				}
				if !c.IsGranted() {
					b.Fatal("it waits")
				}
				t.Release(c)
			}
			b.ReportMetric(float64(b.Elapsed())/float64(b.N)/float64(sessions), "ns/holder")
		})
	}
}
