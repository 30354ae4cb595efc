package state

import "github.com/distrifs/distrifs/proto"

// KnownPrivileges are the privileges that a client may state. A log record may also carry
// proto.Squashed, from feature level 5 on.
const KnownPrivileges = proto.PrivilegeAccess | proto.PrivilegeOwner | proto.PrivilegeSetID

// clientCommand is a command with a Header.
type clientCommand interface {
	Command
	cred() *Cred
}

func (h *Header) cred() *Cred { return &h.Cred }

// Record returns a command as it is logged; Decode is its inverse. A header has no room for
// privileges, so a command that has some is wrapped in OpPrivileged.
func Record(c Command) (Op, []byte) {
	if c, ok := c.(clientCommand); ok && c.cred().Privileges != 0 {
		return OpPrivileged, c.Encode([]byte{byte(c.cred().Privileges), byte(c.Op())})
	}
	return c.Op(), c.Encode(nil)
}

// WrappedOp returns the op code of the command in a record, also if OpPrivileged wraps it.
func WrappedOp(op Op, payload []byte) Op {
	if op == OpPrivileged && len(payload) > 1 {
		return Op(payload[1])
	}
	return op
}

// privileged reads the wrapper of OpPrivileged, u8 privileges (not 0) and u8 op code, and returns the
// codec for the wrapped payload.
func (f codec) privileged() (codec, proto.Privileges) {
	var privileges proto.Privileges
	var wrapped Op
	f = f.u8((*uint8)(&privileges)).u8((*uint8)(&wrapped))
	f.op = wrapped
	return f.require(privileges != 0 && privileges&^(KnownPrivileges|proto.Squashed) == 0), privileges
}
