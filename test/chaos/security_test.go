package chaos

import (
	"fmt"
	"path/filepath"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/test/cluster"
)

// certificateLifetime is below the longest faults, so certificates also expire during them.
const certificateLifetime = 16 * time.Second

// rotateCA kills the leader at some point of a rotation, and runs the command again if that ends it.
func rotateCA(s *stage, f fault) {
	s.say("rotate the CA")
	rotation := s.c.Tool("ca", "rotate")
	s.hold(time.Duration(f.seed%200) * time.Millisecond)
	killMaster(s, f)
	if out, err := rotation.Wait(cluster.JobLimit); err != nil {
		s.say("rotate again: %s", strings.TrimSpace(out))
		s.c.Tool("ca", "rotate").Must()
	}
}

// revokeClient revokes a mount that is being written to, just before the leader dies. The mount
// must stay out, and what it had synced must stay.
func revokeClient(s *stage, f fault) {
	if s.load == nil {
		s.load = s.c.Load()
	}
	guest := s.c.Mount()
	s.load.Start(guest)
	s.load.Progress()
	s.say("revoke %s", guest.Name)
	s.c.Tool("identities", "revoke", guest.Name).Must()
	killMaster(s, f)
	s.load.Refused(guest)
	if out, err := s.c.Tool("ls", "--credentials", guest.Credentials, ":/").Wait(cluster.JobLimit); err == nil || !strings.Contains(out, "revoked") {
		s.t.Fatalf("the revoked identity after a failover: %v: %s", err, out)
	}
	s.load.Finish()
}

// checkRenewals shows that the processes which have run from the start have renewed their certificates.
func (s *stage) checkRenewals() {
	if !s.c.Secure() {
		return
	}
	s.until("certificates are renewed", func() error {
		for _, file := range []string{auth.File(s.c.Chunkservers[0].Credentials, auth.RoleChunkserver), auth.File(s.c.Mounts[0].Credentials, auth.RoleClient)} {
			c, err := auth.Load(file)
			if err != nil {
				return err
			}
			if left := time.Until(c.Peer.Expires); left < 0 || left > certificateLifetime+time.Second {
				return fmt.Errorf("%s expires in %v", filepath.Base(file), left)
			}
		}
		return nil
	})
}
