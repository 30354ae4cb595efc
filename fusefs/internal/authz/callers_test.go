package authz

import (
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
)

func TestGroupsAreRememberedForAMoment(t *testing.T) {
	now, reads := time.Unix(1, 0), 0
	g := threadCache{now: func() time.Time { return now }, read: func(uint32) *procfs.Status {
		reads++
		return &procfs.Status{FSUID: 5, Groups: []uint32{uint32(reads)}}
	}}
	caller := &fuse.Caller{Owner: fuse.Owner{Uid: 5}, Pid: 9}
	for range 3 {
		if got := g.of(caller).Groups; len(got) != 1 || got[0] != 1 {
			t.Fatalf("groups %v", got)
		}
	}
	now = now.Add(threadTTL)
	if got := g.of(caller).Groups; got[0] != 2 {
		t.Errorf("groups %v after a second", got)
	}
	for i := range uint32(3 * maxThreads) {
		g.of(&fuse.Caller{Pid: i})
	}
	if len(g.threads) > maxThreads {
		t.Errorf("%d threads are remembered", len(g.threads))
	}
}
