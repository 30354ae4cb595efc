package meta

import (
	"slices"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestActivityNamesClientsOperationsAndEvents(t *testing.T) {
	inCluster(t, 3, Config{}, func(c *cluster) {
		one := c.connect(&pb.Hello{Client: "busy"})
		defer one.vanish()
		one.file("f")
		one.send(&pb.SessionRequest{Request: &pb.SessionRequest_KeepAlive{KeepAlive: &pb.KeepAlive{WrittenBytes: 1 << 20}}})
		var r *pb.ActivityReply
		for i := 0; i < 30 && len(r.GetSessions()) == 0; i++ {
			time.Sleep(100 * time.Millisecond)
			r = must[*pb.ActivityReply](c.t)(pb.NewMonitorClient(c.conn).Activity(c.t.Context(), &pb.ActivityRequest{}))
		}
		if len(r.Sessions) != 1 || r.Sessions[0].Client != "busy" || r.Load.ByOperation[0].Name != "Create" || r.Load.WrittenBytes == 0 {
			t.Errorf("activity %v", r)
		}
		if !slices.ContainsFunc(r.Events, func(e *pb.Event) bool { return e.Message == "chunkserver registered" }) {
			t.Errorf("events %v", r.Events)
		}
	})
}

// The client may use its leases until they run out, so nobody else may have its files before.
func TestEndedSessionKeepsItsLeasesUntilTheyRunOut(t *testing.T) {
	const lease = 10 * time.Second
	for leased, wait := range map[bool]time.Duration{true: lease, false: 30 * time.Second} {
		inCluster(t, 3, Config{LeaseTime: lease}, func(c *cluster) {
			renewed := time.Now()
			one := c.connect(&pb.Hello{Client: "stuck", Leases: leased}) // keeps sending keepalives
			defer one.vanish()
			one.file("f")
			monitor, req := pb.NewMonitorClient(c.conn), &pb.EndSessionRequest{Session: one.welcome.Session}
			ended := make(chan error, 1)
			go func() { _, err := monitor.EndSession(c.t.Context(), req); ended <- err }()

			time.Sleep(wait / 2)
			again := c.dial(&pb.Hello{Resume: one.welcome.Session, Leases: leased})
			defer again.vanish()
			if event := <-again.events; event.GetWelcome() != nil {
				t.Error("the session was resumed")
			}
			time.Sleep(time.Until(renewed.Add(wait - time.Millisecond)))
			if s := c.status(); len(s.Sessions) != 1 || leased && s.Leases == 0 {
				t.Errorf("before %v: sessions %v, %d leases", wait, s.Sessions, s.Leases)
			}
			if err := <-ended; err != nil || time.Since(renewed) > wait+2*time.Second {
				t.Errorf("ended after %v: %v", time.Since(renewed), err)
			}
			if s := c.status(); len(s.Sessions) != 0 || s.Leases != 0 {
				t.Errorf("afterwards: sessions %v, %d leases", s.Sessions, s.Leases)
			}
			_, err := monitor.EndSession(c.t.Context(), req)
			wantKind(t, err, proto.NotFound)
		})
	}
}
