package wire

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
)

// chatter is a stream that always has another message.
type chatter struct{ ctx context.Context }

func (c chatter) Recv() (*int, error)      { return new(int), nil }
func (c chatter) Context() context.Context { return c.ctx }

// A handler that is busy while the last message and the end of its stream arrive still learns of the end.
func TestReceiveReportsABreakBehindAMessage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		_, broken := Receive(chatter{ctx})
		cancel()
		synctest.Wait()
		select {
		case err := <-broken:
			if !errors.Is(err, context.Canceled) {
				t.Errorf("the stream broke with %v", err)
			}
		default:
			t.Error("the break was not reported")
		}
	})
}
