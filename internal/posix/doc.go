// Package posix holds the permission and mode rules of a Linux filesystem as pure functions: access
// checks with ACLs and privileges, sticky directories, the rules of chmod, chown and utimensat,
// clearing of set-id bits, inheritance on creation, and extended attribute namespaces.
//
// The master applies these rules when it executes a command. A client applies the same rules to the
// operations that it acknowledges from its cache, so both must pass the same [Cred]: a client leaves
// out the groups and privileges that it does not send.
//
// The master replays its log through these functions. Changing a result therefore changes the
// meaning of existing logs, and needs a new feature level.
//
// All constants have their Linux values on every operating system, because they are part of the
// protocol. Nothing here blocks or keeps state, and only ACL handling allocates.
package posix
