package proto

// MaxGroups is the most supplementary groups that a caller can have: NGROUPS_MAX of Linux.
const MaxGroups = 1 << 16

// Privileges are the permission checks that a client's host has waived for one request, usually
// because the caller has a capability. They travel beside the caller's real ids, so the master can
// decline them. User 0 has all of them. The values are part of the protocol and of the log format.
type Privileges uint8

const (
	// PrivilegeAccess waives mode bits and ACLs, and allows device nodes and the trusted and
	// security attribute namespaces.
	PrivilegeAccess Privileges = 1 << iota
	// PrivilegeOwner allows what an inode's owner may do, and any change of owner or group.
	PrivilegeOwner
	// PrivilegeSetID keeps the set-id bits that an unprivileged caller would clear.
	PrivilegeSetID
)

// VerifiedAccess also waives the present permissions of a file that is read in a snapshot.
// PrivilegeAccess alone does not: a mount claims it wherever its kernel has permitted a request, and
// the kernel sees only the permissions in the snapshot.
const VerifiedAccess = PrivilegeAccess | PrivilegeSetID

// Squashed marks the credentials of a root-squashed client, whose privileges reach only as far as
// some user other than root could. The master sets it; it ignores what a client says.
const Squashed Privileges = 1 << 3
