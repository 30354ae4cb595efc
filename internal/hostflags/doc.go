// Package hostflags covers the system call flags that differ between the operating systems a client
// runs on.
//
// The client's API takes the host's flags, such as os.O_TRUNC. The protocol carries those of Linux,
// so open flags must pass through [ToWire]: the O_CREAT of macOS is the O_TRUNC of Linux. File type
// and permission bits are the same everywhere; errors travel as a proto.Kind, and the flags of
// rename and setxattr as booleans.
package hostflags
