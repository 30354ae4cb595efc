//go:build release

package upgrade

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

var record = flag.Bool("record", false, "write the release's missing fixtures to testdata")

func TestRecordFixtures(t *testing.T) {
	if !*record {
		t.Skip("only with -record")
	}
	missing := 0
	for _, f := range fixtures(t) {
		if _, err := os.Stat(f.archive()); os.IsNotExist(err) && f.version == filepath.Base(*releaseDir) {
			missing++
			t.Run(f.String(), func(t *testing.T) {
				t.Parallel()
				releasedSite(t, f.layout).record(f)
			})
		}
	}
	if missing == 0 {
		t.Fatalf("%s is not in the table of releases, or has all its fixtures", filepath.Base(*releaseDir))
	}
}

func (s *site) record(f fixture) {
	for _, p := range s.Masters {
		// Later masters wait out the first two, so short ones keep the tests fast.
		p.Args = append(p.Args, "--lease-time", "2s", "--dead-after", "4s", "--certificate-lifetime", "1m")
	}
	m := s.populate()
	s.wantLevel(f.level)
	if f.hasTiersAndCache() {
		s.recordCache(m)
	}
	if s.group {
		s.recordIdentities()
	}
	for name, args := range f.reports() {
		s.write(name, s.releasedTool(args...))
	}

	writer := s.Job("journal", filepath.Join(m.Path, "tree"))
	expect.Printed(s.t, writer, cluster.StopLimit, "synced")
	if f.killed {
		m.Kill()
		for _, p := range s.servers() {
			p.Kill()
		}
		writer.Kill()
	} else {
		writer.Kill()
		m.Stop()
		s.releasedTool("backup", s.path("backup"))
		s.Stop()
	}

	// Reading the journal would commit its size, so the manifest is taken after archiving.
	const tar = "tar --numeric-owner --sort=name"
	s.Shell(s.Dir, `for d in chunkserver-?; do echo earlier-boot >$d/boot; done
		ls | grep -v -e '^mount-' -e '\.log$' -e '^data.tar$' | `+tar+` -cSf data.tar -T -`)
	s.Restart()
	s.write("manifest", s.manifest(s.releasedMount()))
	s.Shell(s.Dir, tar+" -rf data.tar manifest && gzip -9n data.tar")
	s.Command(".", "cp", s.path("data.tar.gz"), f.archive()).Must()
}

// recordCache warms a disk cache. While no mount has it, the writer then outdates one of its files.
func (s *site) recordCache(writer *cluster.Mount) {
	s.Shell(writer.Path, "echo old >tree/outdated; sync tree/outdated")
	m := s.newCachingMount()
	m.UseBinaries(*releaseDir)
	m.Launch()
	m.WaitReady()
	s.releasedTool("warmup", m.Path+"/tree/large", m.Path+"/tree/tiered", m.Path+"/tree/outdated")
	m.Stop()
	s.Shell(writer.Path, "echo new 1<>tree/outdated; sync tree/outdated")
}

// recordIdentities adds a rotation of the CA, a revoked identity and tokens in every state.
func (s *site) recordIdentities() {
	s.releasedTool("ca", "rotate") // also shortens the first master's certificate from 30 days
	s.write("token-used", s.releasedJoin("revoked", s.credentials("revoked"), "client"))
	s.releasedTool("identities", "revoke", "revoked")
	s.write("token-expired", s.releasedToken("client", "--ttl", "1s"))
	const longestTTL = 366 * 24 * time.Hour
	s.write("token-unused.expiry", fmt.Sprint(time.Now().Add(longestTTL).Unix()))
	s.write("token-unused", s.releasedToken("client", "--ttl", longestTTL.String(), "--export", "/tree/exported"))
	// The harness renews the administrator's credentials with today's code, so the release replaces
	// them. Nothing may use the harness's connections from here until the archive is written.
	s.releasedJoin("operator", s.AdminDir(), "admin")
}
