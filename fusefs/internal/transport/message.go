package transport

import "encoding/binary"

// message is a request, or the start of a large one, in the machine's byte order: a header of 40
// bytes (fuse.h: fuse_in_header), then the arguments.
type message []byte

const (
	headerOp     = 4
	headerNumber = 8
	headerNode   = 16
	headerUID    = 24
	headerThread = 32
	headerEnd    = 40

	writeHead   = 40             // fuse_write_in
	readSize    = headerEnd + 16 // fuse_read_in, as of READDIRPLUS; and fuse_write_in
	writeOffset = headerEnd + 8
	writeFlags  = headerEnd + 20
	xattrSize   = headerEnd      // fuse_getxattr_in
	ioctlSize   = headerEnd + 28 // fuse_ioctl_in

	ioctlInSize = headerEnd + 24
)

func (m message) op() uint32     { return binary.NativeEndian.Uint32(m[headerOp:]) }
func (m message) number() uint64 { return binary.NativeEndian.Uint64(m[headerNumber:]) }

// offset returns that of a READ or WRITE.
func (m message) offset() uint64 { return binary.NativeEndian.Uint64(m[writeOffset:]) }

// replySize returns how many bytes of data the reply may have.
func (m message) replySize() int {
	switch m.op() {
	case opRead, opReadDirPlus:
		return m.size(readSize)
	case opGetXattr, opListXattr:
		return m.size(xattrSize)
	case opIoctl:
		return m.size(ioctlSize)
	}
	return 0
}

func (m message) size(at int) int {
	if len(m) < at+4 {
		return 0
	}
	return int(binary.NativeEndian.Uint32(m[at:]))
}

const (
	opRead        = 15 // fuse_opcode
	opWrite       = 16
	opRelease     = 18
	opFsync       = 20
	opGetXattr    = 22
	opListXattr   = 23
	opFlush       = 25
	opInit        = 26
	opReleaseDir  = 29
	opFsyncDir    = 30
	opSetLk       = 32
	opSetLkw      = 33
	opInterrupt   = 36
	opIoctl       = 39
	opNotifyReply = 41
	opReadDirPlus = 44
)

// dataSize returns how much file data the request or its reply carries.
func (m message) dataSize() int {
	switch m.op() {
	case opRead, opWrite:
		return m.size(readSize)
	}
	return 0
}
