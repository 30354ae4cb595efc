package activity

import (
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// below treats the sessions with lower ids as live.
type below proto.SessionID

func (b *below) ClientOf(id proto.SessionID) (string, bool) {
	return fmt.Sprint("client ", uint64(id)), id != 0 && id < proto.SessionID(*b)
}

func sample(m *Meter) *pb.ActivityReply {
	time.Sleep(Interval)
	m.Sample()
	return m.Report()
}

func TestRatesBySessionAndOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMeter(new(below(3)), time.Now)
		for range 98 {
			m.Request(2, "Lookup", time.Now().Add(-time.Millisecond))
		}
		m.Request(1, "Open", time.Now().Add(-time.Second))
		m.Request(7, "Open", time.Now().Add(-time.Second))
		m.WriteBack(2, []*pb.ChangeBehind{{Kind: pb.ChangeBehind_MAKE}, {Kind: 99}})
		r := sample(m)
		if len(r.Sessions) != 2 || r.Load.Operations != 51 {
			t.Fatalf("report %v", r)
		}
		if s := r.Sessions[0]; s.Client != "client 2" || s.Load.Operations != 50 || s.Load.ByOperation[0].Name != "Lookup" || s.Load.ByOperation[1].Name != "Create" {
			t.Errorf("busiest session %v", s)
		}
		if math.Abs(r.Load.MedianSeconds/0.001-1) > 0.1 || math.Abs(r.Load.P99Seconds-1) > 0.1 {
			t.Errorf("latency %v", r.Load)
		}
		if r = sample(m); len(r.Sessions) != 0 || r.Load.Operations != 0 || r.Load.P99Seconds != 0 {
			t.Errorf("when idle: %v", r)
		}
	})
}

func TestSteadyTrafficGivesASteadyRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := NewMeter(new(below(2)), time.Now)
		for second := 1; second <= 30; second++ {
			time.Sleep(time.Second)
			if second%5 == 0 {
				m.KeepAlive(1, &pb.KeepAlive{ReadBytes: 500, WrittenBytes: 50})
			}
			if second%2 == 0 {
				m.Sample()
			}
			if l := m.Report().Load; second >= 10 && (l.ReadBytes != 100 || l.WrittenBytes != 10) {
				t.Fatalf("after %d s: %v", second, l)
			}
		}
		time.Sleep(trafficLife)
		if r := sample(m); r.Load.ReadBytes != 0 {
			t.Errorf("a silent client still reads: %v", r)
		}
	})
}

func TestMeterIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		live := below(1000)
		m := NewMeter(&live, time.Now)
		for id := range proto.SessionID(5000) {
			m.KeepAlive(id, &pb.KeepAlive{WrittenBytes: 2})
		}
		live = 0
		if r := sample(m); len(r.Sessions) != maxListed || r.Load.WrittenBytes != 999 || len(m.sessions) != 0 {
			t.Errorf("%d listed, %d kept, load %v", len(r.Sessions), len(m.sessions), r.Load)
		}
		for range 2 * HistoryLength {
			sample(m)
		}
		if n := len(m.History()); n != HistoryLength {
			t.Errorf("%d samples", n)
		}
	})
}
