package wire

import (
	"context"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/proto"
)

func TestTimeSet(t *testing.T) {
	if got := TimeSet(nil); got != nil {
		t.Errorf("no change became %v", got)
	}
	if got := TimeSet(&fstypes.TimeSet{Now: true, Time: time.Unix(5, 0)}); !got.Now || got.Sec != 0 {
		t.Errorf("now became %v", got)
	}
	if got := TimeSet(&fstypes.TimeSet{Time: time.Unix(-5, 7)}); got.Now || got.Sec != -5 || got.Nsec != 7 {
		t.Errorf("a time before 1970 became %v", got)
	}
}

func TestTransient(t *testing.T) {
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for err, want := range map[error]bool{
		nil: false, proto.NotFound: false, proto.NoSpace: false,
		proto.Unavailable: true, proto.SessionExpired: true, Interrupted(ended, "read"): true,
	} {
		if Transient(err) != want {
			t.Errorf("Transient(%v) = %v", err, !want)
		}
	}
}
