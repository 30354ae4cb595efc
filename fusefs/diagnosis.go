package fusefs

import (
	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/limit"
	"github.com/distrifs/distrifs/fusefs/internal/observe"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/internal/calltrace"
	"github.com/distrifs/distrifs/proto/pb"
)

// mountAgent is the mount's side of 'distrifs top', 'trace' and 'sessions limit'. The session calls
// it from one goroutine.
type mountAgent struct {
	fs       *fileSystem
	link     hooks.MountLink
	observer *observe.Observer
	applied  uint64 // the last change of the limits
}

// startDiagnosis precedes the first request. A mount without a client, in tests, has none.
func (s *Server) startDiagnosis(c *client.Client) (stop func()) {
	go func() {
		<-s.kernel.Ended()
		s.fs.limits.Suspend() // so that the handlers return
	}()
	if c == nil {
		return func() {}
	}
	link := hooks.Mount(c)
	observer := observe.New(observe.Config{
		Mountpoint: s.mountpoint, Names: s.fs.caches, Client: link, Unfinished: s.kernel.Unfinished, ProcessOf: procfs.ProcessOf,
		UserOf: s.fs.userOfThread,
	})
	s.kernel.Observe(observer)
	link.Attach(&mountAgent{fs: s.fs, link: link, observer: observer})
	stop, err := calltrace.Serve(s.device, observer.Report)
	if err != nil {
		s.fs.log.Warn("cannot listen for 'distrifs trace'", "error", err)
		return func() {}
	}
	return stop
}

// State describes the mount in a keepalive.
func (a *mountAgent) State() *pb.MountState {
	limits := a.fs.limits.Limits()
	state := &pb.MountState{
		Limits:  &pb.MountLimits{ReadBytes: limits[limit.Read], WrittenBytes: limits[limit.Write], Calls: limits[limit.Calls]},
		Applied: a.applied, FailedCloses: a.link.FailedCloses(),
	}
	a.observer.Describe(state)
	return state
}

// Control takes the master's answer.
func (a *mountAgent) Control(control *pb.MountControl) {
	a.observer.Control(control)
	change := control.GetChange()
	if change == nil || change.Id == a.applied {
		return
	}
	limits := a.fs.limits.Limits()
	for i, value := range [...]*uint64{limit.Read: change.ReadBytes, limit.Write: change.WrittenBytes, limit.Calls: change.Calls} {
		if value != nil {
			limits[i] = *value
		}
	}
	if a.fs.saveLimits != nil {
		a.fs.saveLimits(limits)
	}
	a.fs.limits.Set(limits)
	a.applied = change.Id
	a.fs.log.Info("an administrator has changed the limits", "read", limits[limit.Read], "write", limits[limit.Write], "ops", limits[limit.Calls])
}
