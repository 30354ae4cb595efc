package security

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/control"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// refusingCluster refuses to enroll until a given time.
type refusingCluster struct {
	localConversion
	kind  proto.Kind
	until time.Time
}

func (c refusingCluster) EnrollWaiting(context.Context, control.SecurityClient, []*pb.UnsecuredPeer) error {
	if time.Now().Before(c.until) {
		return fmt.Errorf("create the identity: %w", proto.E(c.kind, "", "", "refused"))
	}
	return nil
}

func TestLocalConversionOutwaitsAMissedProbe(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, c := range []struct {
			refusal proto.Kind
			lasts   time.Duration
			want    proto.Kind
		}{
			{proto.Busy, localAdoptionLimit / 2, proto.OK},
			{proto.Busy, localAdoptionLimit * 2, proto.Busy},
			{proto.Unauthenticated, time.Millisecond, proto.Unauthenticated},
		} {
			local := refusingCluster{kind: c.refusal, until: time.Now().Add(c.lasts)}
			if err := enrollLocal(t.Context(), control.SecurityClient{}, local, nil); proto.KindOf(err) != c.want {
				t.Errorf("%v for %v: got %v, want %v", c.refusal, c.lasts, err, c.want)
			}
		}
	})
}
