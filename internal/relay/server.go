package relay

import (
	"context"
	"encoding/binary"
	"sync"

	"github.com/hashicorp/golang-lru/v2/simplelru"
	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Limits of a Server. Beyond the first two, it forgets the exchange that has been idle longest.
const (
	maxExchanges = 256
	maxHeld      = 32 << 20 // bytes
	maxCalls     = 4        // in progress; others wait
)

// Sender is where the kernel says that a frame comes from.
type Sender struct {
	Directory uint64
	UID       uint32
}

type exchangeKey struct {
	Sender
	id uint64
}

type exchange struct {
	message   []byte
	isReply   bool
	permitted bool
}

// Server is the mount's end. It is safe for concurrent use.
type Server struct {
	calls chan struct{}

	mu        sync.Mutex
	exchanges *simplelru.LRU[exchangeKey, exchange]
	held      int
}

// NewServer returns a Server.
func NewServer() *Server {
	s := &Server{calls: make(chan struct{}, maxCalls)}
	s.exchanges, _ = simplelru.NewLRU(maxExchanges, func(_ exchangeKey, e exchange) { s.held -= cap(e.message) }) // the size is valid
	return s
}

// take removes an exchange, so that only one frame at a time works on it.
func (s *Server) take(key exchangeKey) exchange {
	s.mu.Lock()
	defer s.mu.Unlock()
	e, _ := s.exchanges.Peek(key)
	s.exchanges.Remove(key)
	return e
}

func (s *Server) keep(key exchangeKey, e exchange) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.exchanges.Remove(key)
	s.exchanges.Add(key, e)
	for s.held += cap(e.message); s.held > maxHeld; {
		s.exchanges.RemoveOldest()
	}
}

// Permit begins an exchange that may change something. value is that of PermitXattr.
func (s *Server) Permit(from Sender, value []byte) error {
	if len(value) != 8 {
		return proto.Invalid
	}
	s.keep(exchangeKey{from, binary.LittleEndian.Uint64(value)}, exchange{permitted: true})
	return nil
}

// Serve answers a frame in out. If that completes a request, it calls handle, whose error becomes a
// part of the reply. Stale: the exchange has been forgotten, or lacks its permit.
func (s *Server) Serve(ctx context.Context, from Sender, in, out []byte, handle func(*pb.RelayRequest) (*pb.RelayReply, error)) error {
	if len(in) != FrameSize || len(out) != FrameSize {
		return proto.Invalid
	}
	f, ok := parseFrame(in)
	if !ok || f.total > maxRequest {
		return proto.Invalid
	}
	if f.total > 0 { // before the exchange leaves the table, so that waiting frames hold no memory
		select {
		case s.calls <- struct{}{}:
			defer func() { <-s.calls }()
		case <-ctx.Done():
			return proto.Interrupted
		}
	}
	key := exchangeKey{from, f.id}
	e := s.take(key)
	switch {
	case f.total == 0 && e.isReply && int(f.offset) < len(e.message):
	case f.total == 0 || e.isReply || int(f.offset) != len(e.message):
		return proto.Stale
	case int(f.offset)+len(f.piece) < int(f.total):
		e.message = append(e.message, f.piece...)
		s.keep(key, e)
		clear(out)
		return nil
	default:
		reply, err := answer(append(e.message, f.piece...), e.permitted, handle)
		if err != nil {
			return err
		}
		e, f.offset = exchange{message: reply, isReply: true}, 0
	}
	if next := putFrame(out, f.id, f.offset, e.message); int(next) < len(e.message) {
		s.keep(key, e)
	}
	return nil
}

// answer drops the fields that this release does not know, because it cannot vouch for them.
func answer(request []byte, permitted bool, handle func(*pb.RelayRequest) (*pb.RelayReply, error)) ([]byte, error) {
	req := &pb.RelayRequest{}
	if (protobuf.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(request, req) != nil {
		return nil, proto.Invalid
	}
	if needsPermit(req) && !permitted {
		return nil, proto.Stale
	}
	reply, err := handle(req)
	if err == nil && protobuf.Size(reply) > maxReply {
		err = proto.TooLarge
	}
	if err != nil {
		reply = &pb.RelayReply{Failure: proto.ToFailure(err)}
	}
	return proto.Marshal(reply)
}

func needsPermit(req *pb.RelayRequest) bool { return req.GetUntrash() != nil || req.GetPurge() != nil }
