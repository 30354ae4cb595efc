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

// decodeRecord is decode for a record that may be wrapped. It returns nil for an unknown operation.
func decodeRecord(op Op, t *take) Command {
	if op != OpPrivileged {
		return decode(op, t)
	}
	privileges := proto.Privileges(t.u8())
	c, ok := decode(Op(t.u8()), t).(clientCommand)
	if !ok {
		return nil
	}
	t.bad = t.bad || privileges == 0 || privileges&^(KnownPrivileges|proto.Squashed) != 0
	c.cred().Privileges = privileges
	return c
}
