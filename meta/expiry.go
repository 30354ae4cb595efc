package meta

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/internal/session"
	"github.com/distrifs/distrifs/meta/internal/task"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// goodbye is the reason for the end of a session that its client closed.
const goodbye = "goodbye"

// expireSessions ends the sessions that have been silent for too long, or that others wait for.
func (m *Master) expireSessions(ctx context.Context) {
	task.Every(ctx, min(time.Second, m.cfg.SessionTimeout/4), nil, func() {
		for _, one := range m.sessions.Idle(m.cfg.SessionTimeout) {
			m.endSession(one, "silent", m.cfg.SessionTimeout, 0)
		}
		for _, one := range m.leases.Overdue() {
			m.endSession(one, "others wait for its leases", 0, m.cfg.LeaseTime)
		}
		// The grace period ends with the last absent session, so none can claim stale leases. A
		// master without leases does not know how long its predecessor's last.
		if m.leases.GraceAwaited() {
			for _, one := range m.sessions.Absent() {
				m.endSession(one, "absent since the master started", 0, m.cfg.LeaseTime)
			}
		}
		m.tombstones.Prune(m.cfg.ReclaimTime, m.chains.AllFenced)
	})
}

// endSession ends a session if it has been silent for as long as sessions.end says. Its locks and
// leases are freed only after the end is logged: otherwise the next start of the master would
// revive the session after others have used them.
func (m *Master) endSession(one *session.Session, why string, unheard, dead time.Duration) {
	written, absent := m.sessions.Writable(one), m.sessions.IsAbsent(one)
	if !m.sessions.Remove(one, unheard, dead) {
		return
	}
	m.writeback.Drain(one) // before anybody else sees what it changed
	var err error
	if why == goodbye {
		_, err = m.store.Propose(&state.EndSession{Session: one.ID, Now: m.now()})
	} else {
		files := written
		if one.UsesLeases() {
			files = m.leases.Exclusive(one)
		}
		err = m.tombstones.LogExpiry(one, files, absent)
		m.fenceWriter(written, absent)
	}
	if err != nil { // the log has failed or is closing
		m.log.Warn("end of a session could not be logged", "session", one.ID, "error", err)
		return
	}
	if why != goodbye { // before others are granted them
		for _, ino := range m.leases.Exclusive(one) {
			m.chains.FenceFile(ino)
		}
	}
	m.leases.EndSession(one)
	m.locks.EndSession(one)
	m.sessions.Finish(one)
	m.locks.CheckGrace()
	m.leases.CheckGrace()
	m.log.Info("session ended", "session", one.ID, "client", one.Client, "why", why)
}

// fenceWriter queues new versions for the chunks that an expired session may still write to.
func (m *Master) fenceWriter(written []proto.InodeID, absent bool) {
	for _, ino := range written {
		m.chains.FenceFile(ino)
	}
	if absent {
		m.chains.SuspectAllFiles()
		for _, ino := range m.sessions.AllWritable() {
			m.chains.FenceIfSuspect(ino)
		}
	}
}

// withholdLocations is an interceptor. A request may outlive its session, and its reply may then
// carry the very chunk version that was meant to fence the session.
func (m *Master) withholdLocations(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	reply, err := handle(ctx, req)
	switch reply.(type) {
	case *pb.ChunkLocation, *pb.ChunkLocations:
		if call, ok := req.(interface{ GetCaller() *pb.Caller }); ok && err == nil {
			if id := proto.SessionID(call.GetCaller().GetSession()); id != 0 && !m.sessions.IsLive(id) {
				return nil, proto.E(proto.SessionExpired, "locate chunks for", wire.SessionName(id), "open a new session")
			}
		}
	}
	return reply, err
}
