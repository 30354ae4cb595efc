package chunklock

import (
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/internal/background"
)

func TestAWaiterPromotesTheWatcher(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var table Table
		early, stop := table.Watch(1)
		unlock, _ := table.Lock(t.Context(), 1)
		defer unlock()
		if !background.Is(background.Until(t.Context(), early)) {
			t.Error("promoted although the lock was free")
		}
		go func() { _, _ = table.Lock(t.Context(), 1) }()
		<-early
		stop()
		late, stop := table.Watch(1)
		defer stop()
		<-late
	})
}
