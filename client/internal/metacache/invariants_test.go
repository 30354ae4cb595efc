package metacache

import (
	"testing"

	"github.com/distrifs/distrifs/internal/invariant/invarianttest"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestRecallThatLeavesDirtyDataIsNoticed(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(exclusive, file(5))
		l := f.held[5]
		l.recall, f.dirty = &recall{number: 1}, true
		invarianttest.Fires(f.t, "dirty data", func() { f.process(&f.fakes, l) })
	})
}

func TestEarlyAnswersToRecallsAreNoticed(t *testing.T) {
	for want, spoil := range map[string]func(*lease){
		"pinned":    func(l *lease) { l.pins++ },
		"its locks": func(l *lease) { l.locks = locksDelegated },
	} {
		run(t, func(f *fixture) {
			f.give(exclusive, file(5))
			f.Cache.mu.Lock()
			defer f.Cache.mu.Unlock()
			spoil(f.held[5])
			invarianttest.Fires(f.t, want, func() { checkReturnable(f.Cache, &f.fakes, f.held[5]) })
		})
	}
}

func TestOperationsThatARecallWouldMissAreNoticed(t *testing.T) {
	run(t, func(f *fixture) {
		f.give(shared, file(5))
		f.give(exclusive, file(6))
		f.Cache.mu.Lock()
		defer f.Cache.mu.Unlock()
		f.held[6].recall = &recall{}
		for _, ino := range []uint64{4, 5, 6} {
			invarianttest.Fires(f.t, "is queued", func() { f.enqueue(&pb.ChangeBehind{Inode: ino}) })
		}
	})
}
