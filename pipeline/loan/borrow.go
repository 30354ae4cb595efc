package loan

import (
	"fmt"
	"net"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/proto"
)

// borrowTime is how long the chunkserver may take.
const borrowTime = time.Second

// Borrow asks the chunkserver whose data plane has that address for a chunk's file.
// Unavailable: there is none on this host, or none that lends. Other kinds are its refusals.
func Borrow(address string, chunk uuid.UUID, version proto.Version) (*Replica, error) {
	conn, err := samehost.Connect(samehost.Chunks, address)
	if err != nil {
		return nil, unreachable(chunk, err)
	}
	defer conn.Close()
	replica, _, err := exchange(conn, request{chunk: chunk, version: version})
	return replica, err
}

func unreachable(chunk uuid.UUID, cause error) error {
	return &proto.Error{Kind: proto.Unavailable, Op: "open for short-circuit read", Subject: "chunk " + chunk.String(), Err: cause}
}

// exchange makes one request. Unless it was answered, conn cannot take another.
func exchange(conn *net.UnixConn, r request) (_ *Replica, answered bool, err error) {
	if err := conn.SetDeadline(time.Now().Add(borrowTime)); err != nil {
		return nil, false, err
	}
	if _, err := conn.Write(r.encode()); err != nil {
		return nil, false, err
	}
	reply, file, err := receive(conn)
	if err != nil {
		return nil, false, err
	}
	refusal, geometry, err := decodeReply(reply)
	answered = err == nil
	switch {
	case err == nil && refusal != 0:
		err = proto.E(refusal, "open for short-circuit read", fmt.Sprintf("chunk %s version %d", r.chunk, r.version), "the chunkserver refused")
	case err == nil && file == nil:
		err = proto.E(proto.Malformed, "open for short-circuit read", "chunk "+r.chunk.String(), "the reply contains no file descriptor")
	}
	if err != nil {
		if file != nil {
			file.Close()
		}
		return nil, answered, err
	}
	return NewReplica(file, geometry), true, nil
}

// receive takes one reply and the descriptor that came with it, if any.
func receive(conn *net.UnixConn) (reply []byte, file *os.File, err error) {
	reply, control := make([]byte, replySize), make([]byte, unix.CmsgSpace(4))
	n, rights, _, _, err := conn.ReadMsgUnix(reply, control)
	if err != nil {
		return nil, nil, err
	}
	messages, err := unix.ParseSocketControlMessage(control[:rights])
	if err != nil {
		return nil, nil, err
	}
	for i := range messages {
		fds, err := unix.ParseUnixRights(&messages[i])
		if err != nil {
			return nil, nil, err
		}
		for _, fd := range fds { // one at most: control holds no more
			file = os.NewFile(uintptr(fd), "local chunk file")
		}
	}
	return reply[:n], file, nil
}
