package hostflags

import "golang.org/x/sys/unix"

// Open flags that not every host has. They are zero where they do not exist.
const (
	NoAtime = unix.O_NOATIME
	Direct  = unix.O_DIRECT
	Exec    = 0x20 // FMODE_EXEC, which FUSE passes on for execve(2)
)

// The flags of renameat2(2).
const (
	RenameNoReplace = unix.RENAME_NOREPLACE
	RenameExchange  = unix.RENAME_EXCHANGE
	RenameWhiteout  = unix.RENAME_WHITEOUT
)
