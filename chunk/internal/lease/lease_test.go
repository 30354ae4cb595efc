package lease_test

import (
	"testing"
	"testing/synctest"
	"time"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/lease"
	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// A chunkserver serves from a master's first answer until the dead-after time has passed since it
// sent the last answered request (L8).
func TestLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		st := OpenJoined(t, DirOptions(disk.NewMem(), "/data"))
		Must(t, Write(st, Chunk(1), 1, 0, []byte("bytes"), true))
		l := lease.New()
		s := l.Guard(st)
		expect := func(when string, want proto.Kind) {
			t.Helper()
			buffer, sums := make([]byte, 5), make([]uint32, 1)
			_, err := s.Read(Chunk(1), 1, 0, buffer, sums)
			WantKind(t, when+": read", err, want)
			WantKind(t, when+": write", s.Write(Chunk(1), 1, 0, 0, []byte("x"), SumsOf(0, []byte("x")), false), want)
			WantKind(t, when+": zero", s.Zero(Chunk(1), 1, 0, 1, 1, false), want)
			WantKind(t, when+": sync", s.Sync(Chunk(1), 1), want)
			_, _, err = s.Extent(Chunk(1), 1, 0, 5)
			WantKind(t, when+": extent", err, want)
			_, _, err = s.Sums(Chunk(1), 1, 0, 5, nil)
			WantKind(t, when+": sums", err, want)
		}
		expect("before any answer", proto.Unavailable)
		sent := time.Now()
		time.Sleep(3 * time.Second)
		l.Renew(sent, 10*time.Second)
		expect("after an answer", proto.OK)
		time.Sleep(7*time.Second - time.Nanosecond)
		l.Renew(sent.Add(-time.Second), 10*time.Second) // an answer that comes late
		expect("shortly before the end", proto.OK)
		time.Sleep(time.Nanosecond)
		expect("at the end", proto.Unavailable)
		l.Renew(time.Now(), 10*time.Second)
		expect("answered again", proto.OK)
		Must(t, st.Close())
	})
}

func TestLeaseEndsDuringASuspend(t *testing.T) {
	l := lease.New()
	l.Renew(boottime.Now(), time.Hour)
	Must(t, l.Check("read", Chunk(1)))
	defer boottime.SimulateSuspend(time.Hour)()
	WantKind(t, "after the suspend", l.Check("read", Chunk(1)), proto.Unavailable)
}
