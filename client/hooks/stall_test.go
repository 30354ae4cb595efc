package hooks

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyTimeWithoutProgressIsAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const saving = 10 * time.Minute
		began := time.Now()
		unsaved := func() []int64 { // one kind of work drains while another grows
			spent := time.Since(began)
			return []int64{int64(max(saving-spent, 0) / (20 * time.Second)), int64(spent)}
		}
		if !awaitStall(t.Context(), unsaved) || time.Since(began) < saving || time.Since(began) > saving+StallTime {
			t.Errorf("the stall was found after %v", time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), StallTime/2)
		defer cancel()
		if awaitStall(ctx, unsaved) {
			t.Error("a wait that was cancelled found a stall")
		}
	})
}
