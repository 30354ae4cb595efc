package security

import (
	"context"
	"crypto/ed25519"
	"fmt"

	"github.com/distrifs/distrifs/meta/internal/store"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

type publicKey = ed25519.PublicKey

// Config holds the dependencies of a Service. All fields are required.
type Config struct {
	Keeper *Keeper
	Store  *store.Store // bound to the term
	Dir    string       // of the master, absolute
	// Credentials is the directory in which a conversion saves this master's.
	Credentials string
	// Export makes a directory a volume.
	Export func(ctx context.Context, path string) (root proto.InodeID, volume uint32, err error)
	Nodes  func() []*pb.NodeStatus
	// HandOver tries to make the master at an address the leader.
	HandOver func(address string)
	// OpenSessions describes the sessions that belong to no identity.
	OpenSessions func() []string
	// SyncRevocations waits, for a bounded time, until the chunkservers have stored the revocations.
	SyncRevocations func(context.Context)
}

// Service changes the security state during one term. It is safe for concurrent use.
type Service struct {
	cfg    Config
	keeper *Keeper
	busy   chan struct{}
}

// New returns a Service.
func New(cfg Config) *Service {
	return &Service{cfg: cfg, keeper: cfg.Keeper, busy: make(chan struct{}, 1)}
}

// update runs decide on the current policy and logs what it has put into the change, with no other
// change in between. It returns the policy after that.
func (s *Service) update(ctx context.Context, decide func(*Policy, *change) error) (*Policy, error) {
	select {
	case s.busy <- struct{}{}:
	case <-ctx.Done():
		return nil, proto.E(proto.Unavailable, "", "", "other security changes are in progress")
	}
	defer func() { <-s.busy }()
	var c change
	err := decide(s.keeper.Policy(), &c)
	if err == nil && len(c.Records) > 0 {
		err = commit(s.cfg.Store, &c)
	}
	return s.keeper.Policy(), err
}

func refusal(kind proto.Kind, format string, args ...any) error {
	return proto.E(kind, "", "", fmt.Sprintf(format, args...))
}
