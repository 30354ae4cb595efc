package meta

import (
	"syscall"
)

// Between the wire's types and the state's.

// accessMask gives the permissions that open(2) flags ask for: 4 read, 2 write, 1 execute.
func accessMask(flags uint32) uint32 {
	const forExec = 0x20 // FMODE_EXEC of Linux, which FUSE passes on for execve(2)
	var mask uint32
	switch flags & syscall.O_ACCMODE {
	case syscall.O_RDONLY:
		mask = 4
		if flags&forExec != 0 {
			mask = 1
		}
	case syscall.O_WRONLY:
		mask = 2
	default:
		mask = 6
	}
	if flags&syscall.O_TRUNC != 0 {
		mask |= 2
	}
	return mask
}

func forWriting(flags uint32) bool { return flags&syscall.O_ACCMODE != syscall.O_RDONLY }

// Type bits of a mode.
const (
	typeMask  = syscall.S_IFMT
	directory = syscall.S_IFDIR
	regular   = syscall.S_IFREG
	symlink   = syscall.S_IFLNK
	permBits  = 0o7777
)
