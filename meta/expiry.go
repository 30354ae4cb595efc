package meta

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/meta/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// goodbye is the reason for the end of a session that its client closed.
const goodbye = "goodbye"

// expireSessions ends the sessions that have been silent for too long, or that others wait for.
func (m *Master) expireSessions(ctx context.Context) {
	every(ctx, min(time.Second, m.cfg.SessionTimeout/4), nil, func() {
		for _, one := range m.sessions.silent() {
			m.endSession(one, "silent", m.cfg.SessionTimeout, 0)
		}
		for _, one := range m.leases.overdue() {
			m.endSession(one, "others wait for its leases", 0, m.leases.period)
		}
		// The grace period ends with the last absent session, so none can claim stale leases. A
		// master without leases does not know how long its predecessor's last.
		if !m.leases.off() && m.leases.awaited.Load() {
			for _, one := range m.sessions.absent() {
				m.endSession(one, "absent since the master started", 0, m.leases.period)
			}
		}
		for _, record := range m.tombstones.takeObsolete(m.cfg.Now().Add(-m.cfg.ReclaimTime), m.renewals.idle) {
			if _, err := m.propose(&state.EndSession{Session: record, Now: m.now()}); err != nil {
				m.log.Warn("could not remove the record of an expired session", "record", record, "error", err)
			}
		}
	})
}

// endSession ends a session if it has been silent for as long as sessions.end says. Its locks and
// leases are freed only after the end is logged: otherwise the next start of the master would
// revive the session after others have used them.
func (m *Master) endSession(one *session, why string, unheard, dead time.Duration) {
	written, absent := m.sessions.written(one), m.sessions.isSilent(one)
	if !m.sessions.end(one, unheard, dead) {
		return
	}
	one.behind.end() // before anybody else sees what it changed
	var err error
	if why == goodbye {
		_, err = m.propose(&state.EndSession{Session: one.id, Now: m.now()})
	} else {
		err = m.logExpiry(one, written, absent)
		m.fenceWriter(written, absent)
	}
	if err != nil { // the log has failed or is closing
		m.log.Warn("end of a session could not be logged", "session", one.id, "error", err)
		return
	}
	m.leases.end(one, why == goodbye)
	m.locks.end(one)
	m.sessions.finish(one)
	m.locks.thaw()
	m.leases.thaw()
	m.log.Info("session ended", "session", one.id, "client", one.client, "why", why)
}

// fenceWriter queues new versions for the chunks that an expired session may still write to.
func (m *Master) fenceWriter(written []proto.InodeID, absent bool) {
	for _, ino := range written {
		m.abandoned(ino)
	}
	if absent {
		m.renewals.suspectAll()
		for _, ino := range m.sessions.writtenByAny() {
			m.writtenTo(ino)
		}
	}
}

// logExpiry logs the end of a session, after a tombstone if it may have uncommitted work.
func (m *Master) logExpiry(one *session, written []proto.InodeID, absent bool) error {
	t := &tombstone{session: one.id, at: m.cfg.Now().Unix()}
	exclusive := m.leases.exclusive(one)
	if one.leased.Load() {
		written = exclusive
	}
	if !absent {
		t.files = make(map[proto.InodeID]uint64, len(written))
		for _, ino := range written {
			t.files[ino] = 0
		}
	}
	if absent || len(written) > 0 {
		t.after = m.tombstones.lastSharing(t.files)
		m.machine.read(func(st *state.State) { t.applied = st.Streamed(one.id) })
		result, err := m.propose(&state.OpenSession{Client: t.name(), Now: m.now()})
		if err != nil { // a full session table must not keep sessions from ending
			m.log.Warn("uncommitted work of an expired session cannot be kept", "session", one.id, "error", err)
		}
		t.record = result.Session
	}
	if _, err := m.propose(&state.EndSession{Session: one.id, Now: m.now()}); err != nil || t.record == 0 {
		return err
	}
	if !absent { // the counters are final now: the log refuses the session, and its leases stand
		for _, ino := range exclusive {
			t.files[ino] = m.attr(ino).Change
		}
	}
	m.tombstones.add(t)
	return nil
}

// withholdLocations is an interceptor. A request may outlive its session, and its reply may then
// carry the very chunk version that was meant to fence the session.
func (m *Master) withholdLocations(ctx context.Context, req any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	reply, err := handle(ctx, req)
	switch reply.(type) {
	case *pb.ChunkLocation, *pb.ChunkLocations:
		if call, ok := req.(interface{ GetCaller() *pb.Caller }); ok && err == nil {
			if id := proto.SessionID(call.GetCaller().GetSession()); id != 0 && !m.sessions.lives(id) {
				return nil, proto.E(proto.SessionExpired, "locate chunks for", sessionName(id), "open a new session")
			}
		}
	}
	return reply, err
}
