package security

import (
	"context"
	"net"
	"slices"
	"sync"

	"github.com/distrifs/distrifs/internal/auth"
)

// probeOthers runs probe on a connection to each other master, and returns the results in the order
// of the addresses; zero means unreachable. A slow master gets as long as a server gives any
// handshake. The probes run concurrently, so silent masters cost that time only once.
func probeOthers[T any](ctx context.Context, cfg *KeeperConfig, probe func(context.Context, net.Conn) T) (addresses []string, results []T) {
	ctx, cancel := context.WithTimeout(ctx, auth.HandshakeTimeout)
	defer cancel()
	addresses = cfg.Others()
	results = make([]T, len(addresses))
	var probes sync.WaitGroup
	for i, address := range addresses {
		probes.Go(func() {
			if conn, err := cfg.Dial(ctx, address); err == nil {
				results[i] = probe(ctx, conn)
			}
		})
	}
	probes.Wait()
	return addresses, results
}

// probeMasters returns the identities of the other masters, and the addresses that presented none.
func (s *Service) probeMasters(ctx context.Context) (identities map[uint64]string, lacking []string) {
	cfg := &s.keeper.cfg
	addresses, peers := probeOthers(ctx, cfg, func(ctx context.Context, raw net.Conn) *auth.Peer {
		conn, err := cfg.Source.Handshake(ctx, raw, auth.RoleMaster)
		if err != nil {
			return nil
		}
		defer conn.Close()
		return &conn.Peer
	})
	identities = map[uint64]string{}
	for i, peer := range peers {
		if peer == nil {
			lacking = append(lacking, addresses[i])
		} else {
			identities[peer.ID] = addresses[i]
		}
	}
	return identities, lacking
}

// masterWithCredentials returns the address of another master that speaks TLS, or "".
func (s *Service) masterWithCredentials(ctx context.Context) string {
	ctx, found := context.WithCancel(ctx)
	defer found()
	addresses, speaksTLS := probeOthers(ctx, &s.keeper.cfg, func(ctx context.Context, conn net.Conn) bool {
		ok := auth.SpeaksTLS(ctx, conn)
		if ok {
			found()
		}
		return ok
	})
	if i := slices.Index(speaksTLS, true); i >= 0 {
		return addresses[i]
	}
	return ""
}
