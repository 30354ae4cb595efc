package credit

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A revoked client can never answer the recall for which its writers wait.
func TestRefusalEndsTheWaitForARecall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := New(t.Context(), nil, nil)
		b.Recall(&pb.CreditRecall{})
		result := make(chan error, 1)
		go func() {
			_, err := b.Spend(t.Context(), Write{}, 1)
			result <- err
		}()
		synctest.Wait()
		b.Refused(proto.Unauthenticated)
		if err := <-result; !errors.Is(err, proto.Unauthenticated) {
			t.Errorf("the write got %v", err)
		}
	})
}
