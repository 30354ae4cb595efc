package memcluster

import (
	"context"
	"maps"
	"path"
	"slices"
	"sync"

	"google.golang.org/grpc"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Hook runs before each unary call of a client, and again after one that has succeeded. It may
// block, and may change the request beforehand. An error becomes the reply; after the call, that
// simulates a lost reply.
type Hook func(method string, request any, after bool) error

// calls intercepts what clients ask of the master. It outlasts a restart of the master.
type calls struct {
	mu         sync.Mutex
	hook       Hook
	rewrite    func(message any)
	requests   map[string][]any // by method
	mutations  map[mutation]bool
	keepAlives int
	muted      bool
}

// mutation identifies a request that the master applies at most once.
type mutation struct {
	session, sequence uint64
	slot              uint32
}

func (c *calls) locked(fn func()) {
	c.mu.Lock()
	defer c.mu.Unlock()
	fn()
}

func (c *calls) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	byClient, ok := req.(interface{ GetCaller() *pb.Caller })
	if !ok {
		reply, err := handle(ctx, req)
		if err == nil {
			c.beforeSend(reply)
		}
		return reply, err
	}
	method, hook := path.Base(info.FullMethod), Hook(func(string, any, bool) error { return nil })
	c.locked(func() {
		if c.hook != nil {
			hook = c.hook
		}
	})
	if err := hook(method, req, false); err != nil {
		return nil, err
	}
	reply, err := handle(ctx, req)
	if kind := proto.KindOf(err); kind != proto.Unavailable && kind != proto.SessionExpired {
		c.record(method, byClient.GetCaller(), req)
	}
	if err != nil {
		return nil, err
	}
	c.beforeSend(reply)
	return reply, hook(method, req, true)
}

func (c *calls) record(method string, caller *pb.Caller, req any) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.requests == nil {
		c.requests, c.mutations = map[string][]any{}, map[mutation]bool{}
	}
	id := mutation{caller.GetSession(), caller.GetSequence(), caller.GetSlot()}
	if id.sequence == 0 || !c.mutations[id] {
		c.requests[method], c.mutations[id] = append(c.requests[method], req), true
	}
}

func (c *calls) beforeSend(message any) {
	var rewrite func(any)
	c.locked(func() { rewrite = c.rewrite })
	if rewrite != nil {
		rewrite(message)
	}
}

func (c *calls) stream(srv any, stream grpc.ServerStream, info *grpc.StreamServerInfo, handle grpc.StreamHandler) error {
	if info.FullMethod == pb.Master_Session_FullMethodName {
		stream = &sessionStream{ServerStream: stream, calls: c}
	}
	return handle(srv, stream)
}

// sessionStream counts and holds back the replies to keepalives.
type sessionStream struct {
	grpc.ServerStream
	calls *calls
	held  []*pb.SessionEvent
}

func (s *sessionStream) SendMsg(message any) error {
	event := message.(*pb.SessionEvent)
	if welcome := event.GetWelcome(); welcome != nil {
		s.calls.beforeSend(welcome)
	}
	if event.GetAlive() == nil {
		return s.ServerStream.SendMsg(event)
	}
	var muted bool
	s.calls.locked(func() {
		s.calls.keepAlives++
		muted = s.calls.muted
	})
	for s.held = append(s.held, event); !muted && len(s.held) > 0; s.held = s.held[1:] {
		if err := s.ServerStream.SendMsg(s.held[0]); err != nil {
			return err
		}
	}
	return nil
}

// Hook sets the hook of the master; nil removes it.
func (c *Cluster) Hook(hook Hook) { c.calls.locked(func() { c.calls.hook = hook }) }

// Rewrite lets fn change each reply to a unary call, and each *pb.Welcome, before the master sends
// it. nil removes it.
func (c *Cluster) Rewrite(fn func(message any)) { c.calls.locked(func() { c.calls.rewrite = fn }) }

// Mute holds back the master's replies to keepalives until it is called with false.
func (c *Cluster) Mute(on bool) { c.calls.locked(func() { c.calls.muted = on }) }

// KeepAlives returns how many keepalives the master has processed.
func (c *Cluster) KeepAlives() (n int) {
	c.calls.locked(func() { n = c.calls.keepAlives })
	return n
}

// Requests returns the requests of one method that the master has processed, oldest first. It leaves
// out the repetitions of a mutation, and attempts that a client has to repeat.
func (c *Cluster) Requests(method string) (list []any) {
	c.calls.locked(func() { list = slices.Clone(c.calls.requests[method]) })
	return list
}

// Count returns how many requests of one method the master has processed, as Requests lists them.
func (c *Cluster) Count(method string) (n int) {
	c.calls.locked(func() { n = len(c.calls.requests[method]) })
	return n
}

// Counts returns the number of processed requests for each method.
func (c *Cluster) Counts() map[string]int {
	var requests map[string][]any
	c.calls.locked(func() { requests = maps.Clone(c.calls.requests) })
	counts := map[string]int{}
	for method, list := range requests {
		counts[method] = len(list)
	}
	return counts
}

// Last returns the latest processed request of a method, or nil.
func (c *Cluster) Last(method string) any {
	if list := c.Requests(method); len(list) > 0 {
		return list[len(list)-1]
	}
	return nil
}

// Corrupt returns the clients' reports of corrupt replicas.
func (c *Cluster) Corrupt() (reports []*pb.ReportCorruptRequest) {
	for _, r := range c.Requests("ReportCorrupt") {
		reports = append(reports, r.(*pb.ReportCorruptRequest))
	}
	return reports
}
