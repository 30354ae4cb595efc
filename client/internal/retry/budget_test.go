package retry

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/pipeline"
	"github.com/distrifs/distrifs/proto"
)

// A writer that waited for space in vain gets NoSpace, not a hint that servers are down.
func TestExhaustedKeepsNoSpace(t *testing.T) {
	for last, want := range map[proto.Kind]proto.Kind{proto.NoSpace: proto.NoSpace, proto.Unavailable: proto.Timeout} {
		b := Start(t.Context(), time.Minute)
		cause := &pipeline.ChainError{Err: proto.E(last, "write", "chunk", ""), FailedNode: 3}
		if err := b.Exhausted("write", proto.Ref{Text: "inode"}, cause); proto.KindOf(err) != want {
			t.Errorf("after %v: %v, want %v", last, err, want)
		}
		b.End()
	}
}

func TestBudgetEndsWithTimeoutOrCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for cancelAfter, want := range map[time.Duration]proto.Kind{time.Second: proto.Interrupted, time.Hour: proto.Timeout} {
			ctx, cancel := context.WithCancel(t.Context())
			defer time.AfterFunc(cancelAfter, cancel).Stop()
			b, began := Start(ctx, time.Minute), time.Now()
			for b.Pause() == nil {
			}
			err := b.Exhausted("read", proto.Ref{}, proto.Unavailable)
			if took := time.Since(began); took != min(cancelAfter, time.Minute) || proto.KindOf(err) != want {
				t.Errorf("after %v: %v, want %v", took, err, want)
			}
			b.End()
		}
	})
}
