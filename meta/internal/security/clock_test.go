package security

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

func TestTokenWorksOnceTheClockIsRight(t *testing.T) {
	now := time.Now()
	token := &pb.TokenRecord{Info: &pb.TokenInfo{Role: "client", UsesLeft: 1, Expires: now.Add(time.Hour).Unix()}}
	for _, hours := range []time.Duration{3, -3, 40_000, -40_000, 0} {
		clock := now.Add(hours * time.Hour)
		if why := spent(token, clock); (why != "") != (hours > 0) {
			t.Errorf("with the master %d hours ahead: %q", hours, why)
		}
		var c change
		_, err := new(Policy).enroll(&c, token, &pb.EnrollRequest{Role: "client", Name: "a", UnixSeconds: clock.Unix()})
		if right := hours == 0; (err == nil) != right || (len(c.Records) > 0) != right {
			t.Errorf("with the caller %d hours ahead: %v, and %d records change", hours, err, len(c.Records))
		}
	}
}
