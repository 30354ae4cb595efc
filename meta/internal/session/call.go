package session

import (
	"cmp"
	"context"
	"slices"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/meta/internal/wire"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Slots is the number of mutations that a session may have in flight.
const Slots = 256

// slot is what the master remembers of a request slot besides the logged reply. The holder of the
// token owns the other fields.
type slot struct {
	token     chan struct{} // full while the slot is free
	seen      uint64        // highest sequence
	counted   uint64        // last sequence that changed open counts
	truncated uint64        // last sequence that truncated the file it opened
}

func (s *Session) slot(number uint32) *slot {
	s.slotsMu.Lock()
	defer s.slotsMu.Unlock()
	for uint32(len(s.slots)) <= number {
		s.slots = append(s.slots, nil)
	}
	if s.slots[number] == nil {
		s.slots[number] = &slot{token: make(chan struct{}, 1)}
		s.slots[number].token <- struct{}{}
	}
	return s.slots[number]
}

// Call identifies the caller of one RPC. The master's own work uses a Call with only Op and
// Subject.
type Call struct {
	Op, Subject string // for errors: "create", `"x" in inode 7`
	Cred        state.Cred
	Peer        *access.Caller  // nil for the master's own work
	Session     *Session        // nil for a call without a session, which may only read
	PartOf      proto.SessionID // without a session: the one whose request this serves, for volume locks
	VolumeLocks []uint32        // see pb.Caller

	quotasChecked bool // see pb.Caller

	origin state.Origin
	slot   *slot // held; nil without a sequence
	opened proto.InodeID
}

// Begin identifies a caller. A session that it names must be live and must have resumed in this
// term: what Hello restates is older than this call, and Hello may show that this master is stale.
func (t *Table) Begin(who *access.Caller, caller *pb.Caller, op, subject string) (Call, error) {
	c := Call{Op: op, Subject: subject, Peer: who, Cred: who.Cred(wire.Cred(caller)), origin: state.Origin{
		Session: proto.SessionID(caller.GetSession()), Slot: caller.GetSlot(), Sequence: caller.GetSequence(),
	}}
	c.quotasChecked, c.VolumeLocks = caller.GetQuotasChecked(), caller.GetVolumeLocks()
	if len(c.VolumeLocks) > state.MaxVolumeLocks {
		return c, c.Fail(proto.Invalid, "too many volume locks")
	}
	if len(c.Cred.Groups) > proto.MaxGroups {
		return c, c.Fail(proto.Invalid, "too many groups")
	}
	if id := c.origin.Session; id != 0 {
		if c.Session = t.FindFor(who, id); c.Session == nil || t.IsAbsent(c.Session) {
			return c, c.Fail(proto.SessionExpired, "resume the session, or open a new one")
		}
	}
	return c, nil
}

// IsLockedOut reports whether a volume lock, or the loss of one, keeps the caller from changing an inode.
func (c *Call) IsLockedOut(st *state.State, ino proto.InodeID) bool {
	return state.LockedOut(st, ino, cmp.Or(c.SessionID(), c.PartOf), c.VolumeLocks)
}

// MayManage refuses a caller that may not change the settings of volumes.
func (c *Call) MayManage() error { return c.Peer.MayManage(c.Op, c.Subject) }

// NeedSession fails a call that has no session.
func (c *Call) NeedSession() error {
	if c.Session == nil {
		return c.Fail(proto.SessionExpired, "this call requires a session")
	}
	return nil
}

// SessionID returns the id of the caller's session, or 0.
func (c *Call) SessionID() proto.SessionID {
	if c.Session == nil {
		return 0
	}
	return c.Session.ID
}

// IsExempt reports whether no quota refuses the call in a volume. That is so for a restore that has
// checked its outcome and holds the volume's lock. Whoever may lock a volume could as well keep any
// amount of data in its snapshots, unless it has a total quota; see quota.isExempt.
func (c *Call) IsExempt(st *state.State, volume uint32) bool {
	return c.quotasChecked && slices.ContainsFunc(st.VolumeLocks(), func(l state.SetVolumeLock) bool {
		return l.Session == c.SessionID() && st.Encloses(l.Volume, volume)
	})
}

// Opened returns the inode that the call has passed to AddOpen, or 0.
func (c *Call) Opened() proto.InodeID { return c.opened }

// TakeSlot makes the call a mutation, which needs a session. A retransmission waits here while the
// original still runs. A sequence that the client has moved past is refused, because no caller
// waits for its reply. FreeSlot must follow if TakeSlot succeeds.
func (c *Call) TakeSlot(ctx context.Context) error {
	if err := c.NeedSession(); err != nil || c.origin.Sequence == 0 {
		return err
	}
	if c.origin.Slot >= Slots {
		return c.Fail(proto.Invalid, "no such slot")
	}
	s := c.Session.slot(c.origin.Slot)
	select {
	case <-s.token:
	case <-ctx.Done():
		return c.Fail(proto.Unavailable, "")
	case <-c.Session.ended:
		return c.Fail(proto.SessionExpired, "")
	}
	if ctx.Err() != nil || c.origin.Sequence < s.seen {
		s.token <- struct{}{}
		return c.Fail(proto.Interrupted, "")
	}
	s.seen, c.slot = c.origin.Sequence, s
	return nil
}

// FreeSlot releases the call's slot, if it holds one.
func (c *Call) FreeSlot() {
	if c.slot != nil {
		c.slot.token <- struct{}{}
		c.slot = nil
	}
}

// Header returns the header for the command that a call becomes.
func (t *Table) Header(c *Call) state.Header {
	return state.Header{Origin: c.origin, Cred: c.Cred, Now: store.Time(t.clock.Wall())}
}

// LoggedReply returns the result of an earlier copy of this request.
func (c *Call) LoggedReply(st *state.State) (state.Result, bool) {
	if c.origin.Sequence == 0 {
		return state.Result{}, false
	}
	return st.Repeated(c.origin)
}

// MarkTruncated records that this request has applied its O_TRUNC.
func (c *Call) MarkTruncated() {
	if c.slot != nil {
		c.slot.truncated = c.origin.Sequence
	}
}

// Truncated reports whether a copy of this request has called MarkTruncated in this term.
func (c *Call) Truncated() bool { return c.slot != nil && c.slot.truncated == c.origin.Sequence }

// countOnce reports whether this request has not changed open counts yet, and marks it.
func (c *Call) countOnce() bool {
	if c.slot == nil {
		return true
	}
	first := c.slot.counted != c.origin.Sequence
	c.slot.counted = c.origin.Sequence
	return first
}

// Fail returns an error about this call, or nil for OK.
func (c *Call) Fail(kind proto.Kind, detail string) error {
	if kind == proto.OK {
		return nil
	}
	return proto.E(kind, c.Op, c.Subject, detail)
}

// Named is Wrap, except that an error with only a kind and a detail becomes the call's own failure.
func (c *Call) Named(err error) error {
	if e, ok := err.(*proto.Error); ok && e.Op == "" && e.Err == nil {
		return c.Fail(e.Kind, e.Detail)
	}
	return c.Wrap(err)
}

// Wrap adds the call's operation and subject to an error, which may be nil.
func (c *Call) Wrap(err error) error {
	if err == nil {
		return nil
	}
	if kind, bare := err.(proto.Kind); bare {
		return c.Fail(kind, "")
	}
	return &proto.Error{Kind: proto.KindOf(err), Op: c.Op, Subject: c.Subject, Err: err}
}
