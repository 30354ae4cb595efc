package hostflags

import "golang.org/x/sys/unix"

// Open flags that not every host has. They are zero where they do not exist.
const (
	NoAtime = 0
	Direct  = 0
	Exec    = 0
)

// The flags of renameatx_np(2).
const (
	RenameNoReplace = unix.RENAME_EXCL
	RenameExchange  = unix.RENAME_SWAP
	RenameWhiteout  = 0 // does not exist
)
