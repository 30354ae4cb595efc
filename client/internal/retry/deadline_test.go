package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// overdue is a context whose deadline has passed and whose timer has not fired yet.
type overdue struct{ context.Context }

func (overdue) Deadline() (time.Time, bool) { return time.Now(), true }

func TestCallersDeadlineIsNotReportedBeforeItsContextEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		budget := Start(overdue{ctx}, time.Minute)
		defer budget.End()
		if err := budget.Exhausted("commit", proto.Ref{}, nil); ctx.Err() == nil {
			t.Errorf("got %v while the caller's context was live", err)
		}
	})
}
