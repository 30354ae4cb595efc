package relay

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"syscall"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// maxAttempts bounds how often a call starts again. A mount that restarts is back before it answers
// the next frame, so there is no delay between them.
const maxAttempts = 8

// Directory is an open directory in a mount. Its methods return errnos.
type Directory interface {
	// Exchange makes the Ioctl, which overwrites the frame with its answer.
	Exchange(frame []byte) error
	// Permit sets PermitXattr.
	Permit(value []byte) error
}

// Call has a mount make a call. ENOTTY: the mount is too old for that.
func Call(ctx context.Context, dir Directory, req *pb.RelayRequest) (*pb.RelayReply, error) {
	request, err := proto.Marshal(req)
	if err != nil {
		return nil, err
	}
	var answer []byte
	for range maxAttempts {
		if ctx.Err() != nil {
			return nil, context.Cause(ctx)
		}
		// A frame that was in progress when the mount crashed fails with EIO.
		if answer, err = attempt(dir, request, needsPermit(req)); !errors.Is(err, syscall.ESTALE) && !errors.Is(err, syscall.EIO) {
			break
		}
	}
	reply := &pb.RelayReply{}
	if err == nil {
		err = proto.UnmarshalReply(answer, reply)
	}
	if err != nil {
		return nil, err
	}
	return reply, proto.FromFailure(reply.Failure)
}

func attempt(dir Directory, request []byte, permit bool) (reply []byte, err error) {
	random := make([]byte, 8)
	rand.Read(random) // it does not fail
	if permit {
		if err := dir.Permit(random); err != nil {
			return nil, err
		}
	}
	id, b := binary.LittleEndian.Uint64(random), make([]byte, FrameSize)
	for sent := uint32(0); int(sent) < len(request); {
		sent = putFrame(b, id, sent, request)
		if err := dir.Exchange(b); err != nil {
			return nil, err
		}
	}
	for {
		f, ok := parseFrame(b)
		if !ok || f.id != id || int(f.offset) != len(reply) || f.total > maxReply {
			return nil, syscall.EPROTO
		}
		if reply = append(reply, f.piece...); len(reply) >= int(f.total) {
			return reply, nil
		}
		putFrame(b, id, uint32(len(reply)), nil)
		if err := dir.Exchange(b); err != nil {
			return nil, err
		}
	}
}
