package session

import (
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Table holds the live sessions.
type Table struct {
	store   *store.Store
	clock   *Clock
	logging chan struct{} // held by LogSilence

	mu     sync.RWMutex // protects the fields below and the marked fields of Session
	byID   map[proto.SessionID]*Session
	ending map[proto.SessionID]bool // between Remove and Finish
	opens  map[proto.InodeID]uint32 // summed over all sessions, delegated opens included
	users  map[proto.InodeID]users  // summed likewise
	doomed map[proto.InodeID]bool   // orphans that are being reaped

	openCount int // the sum of len(Session.opens)

	pushes map[proto.SessionID]map[proto.InodeID]*push // unanswered; see sizes.go

	absent    map[proto.SessionID]*absence // they keep the grace period going
	newInodes map[proto.InodeID]bool       // created during it
}

// Session is one client's presence at the master. It outlives its streams.
type Session struct {
	ID     proto.SessionID
	Client string

	opening  opening
	ended    chan struct{}
	leased   atomic.Bool
	identity atomic.Uint64
	evicted  atomic.Bool
	caches   atomic.Bool

	takesSizes atomic.Bool

	slotsMu sync.Mutex
	slots   []*slot // by number, allocated on first use: many sessions change nothing

	// Protected by Table.mu.
	heard     time.Time // last call of any kind
	renewed   time.Time // last keepalive that was answered; leases count from here
	absent    bool      // from an earlier term and not yet resumed
	opens     map[proto.InodeID]open
	delegated map[proto.InodeID]bool
	feed      *Feed          // of the newest stream, or nil
	levels    *pb.LevelRange // nil until welcomed in this term

	identityName string // empty until it has connected in this term

	silenceLogged bool // the log may say that it has been absent
	resuming      bool // ClearSilence was called
}

// Done is closed when the session has been removed.
func (s *Session) Done() <-chan struct{} { return s.ended }

// Ended reports whether the session has been removed.
func (s *Session) Ended() bool { return syncx.IsClosed(s.ended) }

// EnableLeases records that the session is granted leases.
func (s *Session) EnableLeases() { s.leased.Store(true) }

// UsesLeases reports whether EnableLeases was called.
func (s *Session) UsesLeases() bool { return s.leased.Load() }

// SetDiskCache records whether the client keeps file data on its disk.
func (s *Session) SetDiskCache(has bool) { s.caches.Store(has) }

// HasDiskCache returns the last value of SetDiskCache.
func (s *Session) HasDiskCache() bool { return s.caches.Load() }

// NewTable returns a table in which every logged session is absent.
func NewTable(st *store.Store, clock *Clock) *Table {
	t := &Table{
		store: st, clock: clock, byID: map[proto.SessionID]*Session{}, logging: make(chan struct{}, 1),
		ending: map[proto.SessionID]bool{}, opens: map[proto.InodeID]uint32{},
		users: map[proto.InodeID]users{}, pushes: map[proto.SessionID]map[proto.InodeID]*push{},
		absent: map[proto.SessionID]*absence{}, newInodes: map[proto.InodeID]bool{},
	}
	for _, info := range logged(st) {
		s := t.add(info.ID, info.Client)
		s.heard = s.heard.Add(-info.Silence)
		s.renewed, s.absent, s.silenceLogged = s.heard, true, info.Silence > 0
		s.identity.Store(info.Identity)
		a := &absence{over: make(chan struct{})}
		st.Read(func(st *state.State) { a.footprint = st.Footprint(s.ID) })
		t.absent[s.ID] = a
	}
	return t
}

func logged(s *store.Store) (sessions []state.SessionInfo) {
	s.Read(func(st *state.State) { sessions = st.Sessions() })
	return sessions
}

// Now reads the clock on which silence is measured.
func (t *Table) Now() time.Time { return t.clock.Now() }

// Open logs a new session.
func (t *Table) Open(hello *pb.Hello) (*Session, error) {
	name := loggedName(hello)
	result, err := t.store.Propose(&state.OpenSession{Client: name, Now: store.Time(t.clock.Wall())})
	if proto.KindOf(err) == proto.NoSpace && len(logged(t.store)) >= state.MaxSessions {
		return nil, proto.E(proto.NoSpace, "open session", hello.Client, fmt.Sprintf("the cluster is at its limit of %d sessions", state.MaxSessions))
	} else if err != nil {
		return nil, &proto.Error{Kind: proto.KindOf(err), Op: "open session", Subject: hello.Client, Err: err}
	}
	return t.add(result.Session, name), nil
}

func (t *Table) add(id proto.SessionID, logged string) *Session {
	now := t.Now()
	s := &Session{ID: id, heard: now, renewed: now, opens: map[proto.InodeID]open{}, ended: make(chan struct{})}
	s.Client, s.opening = splitName(logged)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.byID[id] = s
	return s
}

// Find returns a live session, or nil, and counts as hearing from it. To keep calls off the write
// lock it records that at most once a second.
func (t *Table) Find(id proto.SessionID) *Session {
	now := t.Now()
	t.mu.RLock()
	s := t.byID[id]
	recent := s == nil || now.Sub(s.heard) < time.Second
	t.mu.RUnlock()
	if recent {
		return s
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if s = t.byID[id]; s != nil {
		s.heard = now
	}
	return s
}

// IsLive reports whether a session has not ended. It does not count as hearing from it.
func (t *Table) IsLive(id proto.SessionID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.byID[id] != nil
}

// UsesLeases reports whether a session is live and uses leases.
func (t *Table) UsesLeases(id proto.SessionID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.byID[id]
	return s != nil && s.UsesLeases()
}

// live needs mu.
func (t *Table) live(s *Session) bool { return s != nil && t.byID[s.ID] == s }

// KeepAlive records a keepalive that is about to be answered. It returns false if the session has
// ended.
func (t *Table) KeepAlive(s *Session) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.heard = t.Now()
	s.renewed = s.heard
	return t.live(s)
}

// matching returns sessions in order of id. It needs mu.
func (t *Table) matching(keep func(*Session) bool) (list []*Session) {
	for _, id := range slices.Sorted(maps.Keys(t.byID)) {
		if s := t.byID[id]; keep(s) {
			list = append(list, s)
		}
	}
	return list
}

// Idle lists the sessions that have made no call for the given time.
func (t *Table) Idle(timeout time.Duration) []*Session {
	now := t.Now()
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.matching(func(s *Session) bool { return now.Sub(s.heard) >= timeout })
}

// Renewed returns when a session's leases were last renewed. ok is false if it is absent or has ended.
func (t *Table) Renewed(id proto.SessionID) (at time.Time, ok bool) {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s := t.byID[id]; s != nil && !s.absent {
		return s.renewed, true
	}
	return at, false
}

// Unrenewed returns the session if no keepalive was answered for the given time, otherwise nil.
func (t *Table) Unrenewed(id proto.SessionID, period time.Duration) *Session {
	t.mu.RLock()
	defer t.mu.RUnlock()
	if s := t.byID[id]; s != nil && t.Now().Sub(s.renewed) >= period {
		return s
	}
	return nil
}

// Remove begins to end a session and drops its opens, provided that it has made no call for idle
// and had no keepalive answered for unrenewed. Checking under the lock means that a keepalive is
// either answered and honored, or refused.
func (t *Table) Remove(s *Session, idle, unrenewed time.Duration) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.Now()
	if !t.live(s) || now.Sub(s.heard) < idle || now.Sub(s.renewed) < unrenewed {
		return false
	}
	delete(t.byID, s.ID)
	t.ending[s.ID] = true
	t.dropOpens(s)
	close(s.ended)
	return true
}

// Finish follows Remove once the end of the session is logged.
func (t *Table) Finish(s *Session) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.ending, s.ID)
	t.dropPushes(s)
	t.endAbsence(s)
}

// IsEnding reports whether a session is between Remove and Finish.
func (t *Table) IsEnding(id proto.SessionID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return t.ending[id]
}

// Welcome records the feature levels of a client that is about to be welcomed.
func (t *Table) Welcome(s *Session, stated *pb.LevelRange) {
	t.mu.Lock()
	defer t.mu.Unlock()
	s.levels = proto.LevelRangeOf(stated).Wire()
}

// Supports reports whether a session has stated that it supports a feature level. It is true for a
// call without a session.
func (t *Table) Supports(s *Session, level proto.FeatureLevel) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	return s == nil || proto.LevelRangeOf(s.levels).Contains(level)
}

// IsWelcomed reports whether a live session was welcomed in this term.
func (t *Table) IsWelcomed(id proto.SessionID) bool {
	t.mu.RLock()
	defer t.mu.RUnlock()
	s := t.byID[id]
	return s != nil && s.levels != nil
}

// Status describes the sessions in order of id. Reserved inodes do not count as open files. It
// runs inside store.Read.
func (t *Table) Status(st *state.State) (list []*pb.SessionStatus) {
	now := t.Now()
	t.mu.RLock()
	defer t.mu.RUnlock()
	for _, s := range t.matching(func(*Session) bool { return true }) {
		files := len(s.delegated)
		for ino := range s.opens {
			if !st.Reserved(ino) {
				files++
			}
		}
		list = append(list, &pb.SessionStatus{
			Session: uint64(s.ID), Client: s.Client, Levels: s.levels, Identity: s.identityName,
			LastHeardMs: uint64(now.Sub(s.heard).Milliseconds()), OpenFiles: uint32(files),
		})
	}
	return list
}
