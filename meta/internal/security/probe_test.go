package security

import (
	"context"
	"io"
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/auth/authtest"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

func TestASlowMasterIsNotTakenForOneWithoutCredentials(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const delay = 3 * time.Second
		ca := authtest.NewCA(t)
		slow := ca.Source(auth.RoleMaster)
		gate := auth.NewGate(auth.GateConfig{Source: slow})
		s := New(Config{Keeper: NewKeeper(KeeperConfig{
			Source: ca.Source(auth.RoleMaster),
			Others: func() []string { return []string{"silent-1", "silent-2", "slow"} },
			Dial: func(_ context.Context, address string) (net.Conn, error) {
				client, server := net.Pipe()
				go func() {
					if address == "slow" {
						time.Sleep(delay)
						_, _ = gate.Examine(server) // the prober reports a failure
					}
					_, _ = io.Copy(io.Discard, server)
				}()
				return client, nil
			},
		})})

		start := time.Now()
		_, lacking := s.probeMasters(t.Context())
		if took := time.Since(start); !slices.Equal(lacking, []string{"silent-1", "silent-2"}) || took != auth.HandshakeTimeout {
			t.Errorf("after %v, these lack credentials: %v", took, lacking)
		}

		start = time.Now()
		if got := s.masterWithCredentials(t.Context()); got != "slow" || time.Since(start) != delay {
			t.Errorf("after %v, the master with credentials is %q", time.Since(start), got)
		}

		identity := &pb.IdentityRecord{Id: slow.Credentials().Peer.ID, Role: string(auth.RoleMaster)}
		if err := s.checkDispensable(t.Context(), &Policy{}, identity); proto.KindOf(err) != proto.Busy {
			t.Errorf("revoking the slow master's identity: got %v, want Busy", err)
		}
	})
}
