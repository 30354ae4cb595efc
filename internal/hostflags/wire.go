package hostflags

import "golang.org/x/sys/unix"

// The open flags that the master interprets, as they are on the wire.
const (
	WireAccessMode = 0x3 // O_RDONLY, O_WRONLY and O_RDWR are 0, 1 and 2 on every host
	WireExec       = 0x20
	WireTrunc      = 0x200
	WireAppend     = 0x400 // only to open an append-only file
)

// ToWire converts open flags to their wire form, and drops those that only the client interprets.
func ToWire(flags uint32) uint32 {
	wire := flags & WireAccessMode
	if flags&Exec != 0 {
		wire |= WireExec
	}
	if flags&unix.O_TRUNC != 0 {
		wire |= WireTrunc
	}
	if flags&unix.O_APPEND != 0 {
		wire |= WireAppend
	}
	return wire
}
