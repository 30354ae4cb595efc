package posix

import "github.com/distrifs/distrifs/proto"

// KnownFlags are the flags that an inode can have.
const KnownFlags = proto.Immutable | proto.AppendOnly

// Change classifies a change of an inode for [CheckFlags].
type Change uint8

// The classes.
const (
	// Extend appends or allocates data, adds an entry to a directory, or sets both times to now.
	Extend Change = iota
	// Alter is any other change, including that of the inode's names.
	Alter
)

// CheckFlags decides whether an inode's flags allow a change. They bind root too.
func CheckFlags(flags proto.InodeFlags, change Change) proto.Kind {
	if flags&proto.Immutable != 0 || flags&proto.AppendOnly != 0 && change == Alter {
		return proto.NotPermitted
	}
	return proto.OK
}

// CheckSetFlags decides whether the caller may replace the flags of n. The owner may only set those
// that it has already.
func (c *Cred) CheckSetFlags(n Inode, old, flags proto.InodeFlags) proto.Kind {
	switch {
	case !c.Owns(n), flags&KnownFlags != old && !c.Has(proto.PrivilegeOwner):
		return proto.NotPermitted
	case flags&^KnownFlags != 0, n.Type() != TypeRegular && n.Type() != TypeDir:
		return proto.NotSupported
	}
	return proto.OK
}
