package lazyctx

import (
	"context"
	"testing"
	"testing/synctest"
	"time"
)

// dear counts how often it was asked for Done.
type dear struct {
	context.Context
	hint  chan struct{}
	asked int
}

func (d *dear) Done() <-chan struct{} { d.asked++; return d.Context.Done() }
func (d *dear) Hint() <-chan struct{} { return d.hint }

func TestNobodyIsAskedUntilItMatters(t *testing.T) {
	parent := &dear{Context: context.Background(), hint: make(chan struct{})}
	inner := WithTimeout(WithTimeout(parent, time.Hour), time.Minute)
	if inner.Hint() != (<-chan struct{})(parent.hint) || inner.Err() != nil || parent.asked != 0 || inner.ctx != nil {
		t.Fatalf("asked %d times for Done, made %v", parent.asked, inner.ctx)
	}
	inner.End()
}

func TestTheParentsEndIsTheEnd(t *testing.T) {
	base, cancel := context.WithCancel(context.Background())
	late := WithTimeout(base, time.Hour)
	if late.Hint() != base.Done() {
		t.Error("an ordinary context is its own hint")
	}
	child, stop := context.WithCancel(late)
	defer stop()
	cancel()
	<-child.Done()
	<-late.Done()
	if late.Err() != context.Canceled {
		t.Errorf("ended by %v", late.Err())
	}
	late.End()
	if early := WithTimeout(base, time.Hour); early.Err() != context.Canceled {
		t.Errorf("the parent has ended, this has not: %v", early.Err())
	}
}

func TestTheDeadlineIsTheEarliest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		base, cancel := context.WithTimeout(context.Background(), time.Second)
		defer cancel()
		asked, unasked := WithTimeout(base, time.Hour), WithTimeout(WithTimeout(context.Background(), time.Hour), time.Second)
		defer asked.End()
		<-asked.Done()
		for _, c := range []*Context{asked, unasked} {
			if at, ok := c.Deadline(); !ok || time.Until(at) > 0 || c.Err() != context.DeadlineExceeded {
				t.Errorf("deadline %v, error %v", at, c.Err())
			}
		}
	})
}

func TestWaitingAndValuesAskNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		type key struct{}
		parent := &dear{Context: context.WithValue(context.Background(), key{}, 7)}
		c, done := WithGrace(WithTimeout(parent, time.Hour), time.Minute, time.Second), make(chan struct{})
		defer c.End()
		time.AfterFunc(time.Second, func() { close(done) })
		if err := Wait(c, done); err != nil || c.Value(key{}) != 7 || parent.asked != 0 {
			t.Errorf("error %v, value %v, asked %d times for Done", err, c.Value(key{}), parent.asked)
		}
		if err := Wait(c, nil); err != context.DeadlineExceeded {
			t.Errorf("at the deadline: %v", err)
		}
	})
}

func TestGraceOutlivesTheParent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		canceled, cancel := context.WithCancel(context.Background())
		time.AfterFunc(time.Second, cancel)
		expired, stop := context.WithTimeout(context.Background(), 5*time.Second)
		defer stop()
		for _, parent := range []context.Context{canceled, expired} {
			began, c := time.Now(), WithGrace(parent, time.Hour, 3*time.Second)
			if err := Wait(c, nil); err == nil || time.Since(began) != 4*time.Second {
				t.Errorf("ended after %v with %v", time.Since(began), err)
			}
			c.End()
		}
	})
}

func TestEndLeavesNothingBehind(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // which fails if a goroutine remains
		c := WithTimeout(&dear{Context: context.Background()}, time.Hour)
		done := c.Done()
		c.End()
		<-done
	})
}
