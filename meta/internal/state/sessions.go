package state

import (
	"time"

	"github.com/distrifs/distrifs/internal/footprint"
	"github.com/distrifs/distrifs/proto"
)

// session is a client's presence.
type session struct {
	id       uint64
	identity uint64 // see BindSession; 0: none
	client   ref    // blob
	slots    uint32 // root of the trie of its slots
	count    uint32 // of slots
	silence  uint32 // milliseconds, see SetSilence
}

func (s *session) freeLink() *uint32 { return &s.slots }

// slotRecord keeps the last answer of a session's slot.
type slotRecord struct {
	sequence uint64
	answer   ref // blob: a Result, encoded
	number   uint32
}

func (s *slotRecord) freeLink() *uint32 { return &s.number }

// sessionTable owns the sessions and the answers in their slots.
type sessionTable struct {
	arena *arena

	slab[session, *session]
	slots slab[slotRecord, *slotRecord]
	root  uint32          // trie of sessions by id
	last  proto.SessionID // the highest id issued
}

func (t *sessionTable) freeze() sessionTable {
	frozen := *t
	frozen.slab, frozen.slots = t.slab.freeze(), t.slots.freeze()
	return frozen
}

func (t *sessionTable) thaw() {
	t.slab.thaw()
	t.slots.thaw()
}

func (t *sessionTable) memory() uint64 { return t.slab.memory() + t.slots.memory() }

type (
	sessionKeys sessionTable // sessions by id
	slotKeys    sessionTable // slots of one session by number
)

func (k *sessionKeys) key(i uint32) uint64 { return k.get(i).id }
func (k *slotKeys) key(i uint32) uint64    { return uint64(k.slots.get(i).number) }

func (t *sessionTable) trie() trie     { return trie{t.arena, (*sessionKeys)(t)} }
func (t *sessionTable) slotTrie() trie { return trie{t.arena, (*slotKeys)(t)} }

// find returns the index of a session's record, or 0.
func (t *sessionTable) find(id proto.SessionID) uint32 {
	if id == 0 || id > t.last {
		return 0
	}
	if i, key := t.trie().ceil(t.root, uint64(id)); key == uint64(id) {
		return i
	}
	return 0
}

// slot finds the record of a session's slot; 0: not used yet.
func (t *sessionTable) slot(session, number uint32) uint32 {
	if i, key := t.slotTrie().ceil(t.get(session).slots, uint64(number)); i != 0 && key == uint64(number) {
		return i
	}
	return 0
}

// add makes a session of an id that is not there.
func (t *sessionTable) add(id proto.SessionID, client []byte) uint32 {
	i := t.alloc()
	*t.mut(i) = session{id: uint64(id), client: t.arena.newBlob(client)}
	t.root = t.trie().insert(t.root, uint64(id), i)
	return i
}

// remove frees a session and its slots.
func (t *sessionTable) remove(i uint32) {
	gone := *t.get(i)
	t.root, _ = t.trie().remove(t.root, gone.id)
	t.slotTrie().clear(gone.slots, func(slot uint32) {
		t.arena.freeBlob(t.slots.get(slot).answer)
		t.slots.release(slot)
	})
	t.arena.freeBlob(gone.client)
	t.release(i)
}

// setSlot keeps an answer in a slot, in place of the one before.
func (t *sessionTable) setSlot(session, number uint32, sequence uint64, answer []byte) {
	i := t.slot(session, number)
	if i == 0 {
		i = t.slots.alloc()
		*t.slots.mut(i) = slotRecord{number: number}
		s := t.mut(session)
		s.slots = t.slotTrie().insert(s.slots, uint64(number), i)
		s.count++
	}
	s := t.slots.mut(i)
	if s.sequence = sequence; number == StreamSlot && s.answer != 0 {
		return // it is the same
	}
	t.arena.freeBlob(s.answer)
	blob := t.arena.newBlob(answer)
	t.slots.mut(i).answer = blob
}

// OpenSession answers with Result.Session.
type OpenSession struct {
	Client string // for people; at most MaxAddress bytes
	Now    Time
}

func (*OpenSession) Op() Op                     { return OpOpenSession }
func (c *OpenSession) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *OpenSession) fields(f codec) codec     { return f.text(&c.Client).time(&c.Now) }
func (c *OpenSession) effects() Effects         { return Effects{OpensOrClosesSession: true} }

func (c *OpenSession) apply(s *State) Result {
	switch {
	case len(c.Client) > MaxAddress:
		return Result{Kind: proto.Invalid}
	case s.sessions.live >= MaxSessions:
		return Result{Kind: proto.NoSpace}
	}
	s.sessions.last++
	s.sessions.add(s.sessions.last, []byte(c.Client))
	return Result{Session: s.sessions.last}
}

// EndSession forgets a session and its slots.
type EndSession struct {
	Session proto.SessionID
	Now     Time
}

func (*EndSession) Op() Op                     { return OpEndSession }
func (c *EndSession) Encode(dst []byte) []byte { return encode(c, dst) }
func (c *EndSession) fields(f codec) codec     { return f.session(&c.Session).time(&c.Now) }
func (c *EndSession) effects() Effects         { return Effects{OpensOrClosesSession: true} }

func (c *EndSession) apply(s *State) Result {
	i := s.sessions.find(c.Session)
	if i == 0 {
		return Result{Kind: proto.SessionExpired}
	}
	s.sessions.remove(i)
	s.putFootprint(c.Session, footprint.Footprint{})
	s.dropVolumeLocks(func(l SetVolumeLock) bool { return l.Session == c.Session })
	return Result{}
}

// recall looks a request up in its slot. done: the answer is result, and nothing is
// to be carried out.
func (t *tables) recall(o Origin) (result Result, done bool) {
	session := t.sessions.find(o.Session)
	switch {
	case session == 0:
		return Result{Kind: proto.SessionExpired}, true
	case o.Slot >= MaxSlots:
		return Result{Kind: proto.Invalid}, true
	}
	i := t.sessions.slot(session, o.Slot)
	if i == 0 {
		return Result{}, false
	}
	switch kept := t.sessions.slots.get(i); {
	case o.Sequence > kept.sequence:
		return Result{}, false
	case o.Sequence < kept.sequence: // its answer is forgotten
		return Result{Kind: proto.Malformed}, true
	default:
		result, _ = decodeResult(t.arena.blob(nil, kept.answer)) // what encodeResult wrote
		result.Repeated = true
		if slot, ok := t.inode(result.Attr.Inode); ok { // a slot does not keep it
			result.Attr.Volume = t.volume(slot)
		}
		return result, true
	}
}

// Repeated gives the answer that a slot keeps for exactly this request.
func (s *State) Repeated(o Origin) (Result, bool) {
	if o.Sequence == 0 {
		return Result{}, false
	}
	r, done := s.recall(o)
	if !done || !r.Repeated {
		return Result{}, false
	}
	return r, true
}

// executeInOrder carries out a command of a session's stream.
func (s *State) executeInOrder(o Origin, c Command) Result {
	session := s.sessions.find(o.Session)
	if session == 0 {
		return Result{Kind: proto.SessionExpired}
	}
	switch last := s.sessions.streamed(session); {
	case o.Sequence <= last:
		return Result{Repeated: true}
	case o.Sequence != last+1:
		return Result{Kind: proto.Interrupted} // by one that failed
	}
	r := s.execute(c)
	if r.Kind == proto.OK {
		s.sessions.setSlot(session, StreamSlot, o.Sequence, nothing)
	}
	r.Full = !s.room(0)
	return r
}

// nothing is an answer that nobody asks for.
var nothing = encodeResult(nil, &Result{})

// streamed is the sequence of the last command of a session's stream.
func (t *sessionTable) streamed(session uint32) uint64 {
	if i := t.slot(session, StreamSlot); i != 0 {
		return t.slots.get(i).sequence
	}
	return 0
}

// Streamed is the sequence of the last command of a session's stream that was carried
// out; 0: none was.
func (s *State) Streamed(id proto.SessionID) uint64 {
	if session := s.sessions.find(id); session != 0 {
		return s.sessions.streamed(session)
	}
	return 0
}

// HasSession says whether a session lives.
func (s *State) HasSession(id proto.SessionID) bool { return s.sessions.find(id) != 0 }

// Sessions lists the sessions in order of their ids.
func (s *State) Sessions() []SessionInfo {
	list := make([]SessionInfo, 0, s.sessions.live)
	s.sessions.trie().walk(s.sessions.root, 0, func(i uint32) bool {
		r := s.sessions.get(i)
		list = append(list, SessionInfo{
			ID: proto.SessionID(r.id), Client: string(s.arena.blob(nil, r.client)), Slots: r.count,
			Silence: time.Duration(r.silence) * time.Millisecond, Identity: r.identity,
		})
		return true
	})
	return list
}
