package relay

import (
	"bytes"
	"errors"
	"slices"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// fakeMount answers a request with its path.
type fakeMount struct {
	t             *testing.T
	server        *Server
	from          Sender
	frames, calls int
	before        func(frame int) // may be nil
	permits       bool
}

func newFakeMount(t *testing.T) *fakeMount {
	return &fakeMount{t: t, server: NewServer(), permits: true}
}

func errnoOf(err error) error {
	if err == nil {
		return nil
	}
	return proto.KindOf(err).Errno()
}

func (m *fakeMount) Exchange(frame []byte) error {
	if m.frames++; m.before != nil {
		m.before(m.frames)
	}
	return errnoOf(m.server.Serve(m.t.Context(), m.from, slices.Clone(frame), frame, func(req *pb.RelayRequest) (*pb.RelayReply, error) {
		m.calls++
		return &pb.RelayReply{Inspect: &pb.InspectReply{TopPath: req.GetUntrash().GetPlace().GetPath()}}, nil
	}))
}

func (m *fakeMount) Permit(value []byte) error {
	if !m.permits {
		return nil
	}
	return errnoOf(m.server.Permit(m.from, value))
}

func (m *fakeMount) echo(size int) error {
	text := bytes.Repeat([]byte("0123456789abc"), size/13+1)[:size]
	req := &pb.RelayRequest{Call: &pb.RelayRequest_Untrash{Untrash: &pb.UntrashRequest{Place: &pb.TrashPlace{Path: text}}}}
	reply, err := Call(m.t.Context(), m, req)
	if err == nil && !bytes.Equal(reply.Inspect.TopPath, text) {
		m.t.Errorf("%d bytes came back changed", size)
	}
	return err
}

func TestMessagesOfAnySize(t *testing.T) {
	m := newFakeMount(t)
	for size := FrameSize - 40; size < FrameSize; size++ {
		if err := errors.Join(m.echo(size), m.echo(size%3), m.echo(20*size)); err != nil {
			t.Fatal(size, err)
		}
	}
	if err := m.echo(maxRequest); err != syscall.EINVAL {
		t.Errorf("a request that is too large: %v", err)
	}
}

func TestACallOutlastsARestart(t *testing.T) {
	for at := 1; at <= 7; at++ { // four pieces each way
		m := newFakeMount(t)
		m.before = func(frame int) {
			if frame == at {
				m.server = NewServer()
			}
		}
		if err := m.echo(50_000); err != nil || m.frames <= 7 {
			t.Errorf("a restart before frame %d: %v after %d frames", at, err, m.frames)
		}
	}
}

func TestAChangeNeedsThePermitOfItsSender(t *testing.T) {
	without, other := newFakeMount(t), newFakeMount(t)
	without.permits = false
	other.before = func(int) { other.from.UID++ }
	for _, m := range []*fakeMount{without, other} {
		if err := m.echo(1); err != syscall.ESTALE || m.calls > 0 {
			t.Errorf("%v after %d calls", err, m.calls)
		}
	}
}

func TestAbandonedExchangesAreBounded(t *testing.T) {
	s := NewServer()
	for id := range uint64(4 * maxExchanges) {
		s.keep(exchangeKey{id: id}, exchange{message: make([]byte, 0, id%100/99*8<<20)})
		if s.exchanges.Len() > maxExchanges || s.held > maxHeld {
			t.Fatalf("%d exchanges hold %d bytes", s.exchanges.Len(), s.held)
		}
	}
}

func FuzzServe(f *testing.F) {
	b := make([]byte, FrameSize)
	putFrame(b, 1, 0, []byte{0x0a, 0})
	f.Add(b[:frameHead+2], b[:frameHead])
	f.Fuzz(func(t *testing.T, first, second []byte) {
		m := newFakeMount(t)
		for _, start := range [][]byte{first, second} {
			frame := make([]byte, FrameSize)
			copy(frame, start)
			if m.Exchange(frame) != nil {
				continue
			}
			if _, ok := parseFrame(frame); !ok {
				t.Error("the answer is no frame")
			}
		}
	})
}
