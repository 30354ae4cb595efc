package upgrade

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestReleasedDataOpensWhole(t *testing.T) {
	withFixtures(t, func(fixture) bool { return true }, func(t *testing.T, f fixture, s *site) {
		want := s.read("manifest")
		s.Restart()
		s.wantLevel(max(f.level, proto.OldestLevel))
		if f.hasTiersAndCache() {
			s.wantCacheWorks(want, !f.killed && f.level >= proto.OldestLevel) // a power cut may empty all caches
		}
		m := s.mount("client")
		s.wantManifest(m, want)
		s.wantReports(f)
		s.Shell(m.Path, "cp tree/large new && sync new")
		if f.hasPolicies() {
			s.wantDegradedReads(want)
		}
		if f.layout.group {
			s.wantIdentitiesWork()
			s.WaitMasters()
		}

		for _, level := range []proto.FeatureLevel{s.level(), newestLevel} {
			s.raiseLevel(level)
			m.Stop()
			s.Restart()
			s.wantLevel(level)
			m = s.mount("client")
			s.wantManifest(m, want)
		}
		if f.hasTiersAndCache() {
			s.wantCacheWorks(want, false)
		}
		s.Shell(m.Path, `cmp tree/large new
			echo more >>tree/journal; test "$(tail -n 2 tree/journal | xargs)" = "record 19 more"`)
		if f.hasPolicies() {
			s.Shell(m.Path, `cp tree/coded/partial expected
				for f in expected tree/coded/partial; do echo changed | dd of=$f bs=8 seek=9000 conv=notrunc,fsync status=none; done
				dd if=tree/coded/partial iflag=direct bs=1M status=none | cmp - expected`)
		}
		s.useLevels(m, f.level)
		s.untilSuccess("fsck")
	})
}

// wantCacheWorks reads through the release's disk cache, in which one file is outdated.
func (s *site) wantCacheWorks(manifest string, warm bool) {
	if cluster.WithoutLeases() { // a disk cache needs them
		return
	}
	s.t.Helper()
	m := s.newCachingMount()
	m.Launch()
	m.WaitReady()
	if warm {
		out := s.Tool("warmup", m.Path+"/tree/large", m.Path+"/tree/tiered").Must()
		expect.Contains(s.t, "warmup", out, "fetched 0 B")
	}
	s.wantManifest(m, manifest)
	m.Stop()
}

// wantDegradedReads reads a coded file without each chunkserver in turn, which checks the parity
// that the release has computed.
func (s *site) wantDegradedReads(manifest string) {
	s.t.Helper()
	for i, p := range s.Chunkservers {
		p.Stop()
		local := s.path(fmt.Sprint("degraded-", i))
		s.Tool("cp", ":/tree/coded/partial", local).Must()
		if sum := strings.Fields(s.Shell("/", "sha256sum "+local))[0]; !strings.Contains(manifest, sum+"  ./coded/partial\n") {
			s.t.Fatalf("without %s, the coded file differs from the manifest", p.Name)
		}
		p.Launch()
		s.WaitAlive()
	}
}

// wantIdentitiesWork checks the limits of the release's identities, and its join tokens.
func (s *site) wantIdentitiesWork() {
	s.t.Helper()
	limited := s.mount("limited")
	s.Shell(limited.Path, `export LC_ALL=C
		test "$(ls | xargs)" = "private public"; test "$(cat public)" = public
		(cat private || true) 2>&1 | grep 'Permission denied'
		(touch new || true) 2>&1 | grep 'Read-only file system'`)
	limited.Stop()
	s.wantRefusal("revoked", "ls", ":/", "--credentials", s.credentials("revoked"))

	join := func(token string) []string {
		return []string{"join", "--token-file", s.path("token-" + token), "--credentials", s.credentials(token)}
	}
	s.wantRefusal("already used", join("used")...)
	s.wantRefusal("expired on", join("expired")...)
	// No token lasts longer than 366 days. After that, the master must still recognize this one.
	expiry, err := strconv.ParseInt(s.read("token-unused.expiry"), 10, 64)
	expect.NoError(s.t, err)
	if out, err := s.Tool(join("unused")...).Wait(time.Minute); err == nil {
		s.Tool("stat", ":/tree/exported/public", "--credentials", s.credentials("unused")).Must()
	} else if time.Now().Unix() < expiry || !strings.Contains(out, "expired on") {
		s.t.Fatalf("joining with the unused token: %v: %s", err, out)
	}
	s.Join("newcomer", "client", nil)
}

// restore replaces the masters with one that is restored from source.
func (s *site) restore(f fixture, source string) {
	s.t.Helper()
	s.Shell(s.Dir, "mv master old-master")
	hashes := "find " + source + " -type f | sort | xargs sha256sum"
	before := s.Shell(s.Dir, hashes)
	s.Tool("restore", s.path(source), "--dir", s.Master.Dir).Must()
	if after := s.Shell(s.Dir, hashes); after != before {
		s.t.Errorf("the source changed from\n%s\nto\n%s", before, after)
	}
	if f.layout.group {
		s.Shell(s.Dir, "install -d -m 700 master/credentials; cp -p old-master/credentials/master.pem master/credentials")
	}
	s.Master.Args = append(s.Master.Args, "--lease-time", "2s", "--dead-after", "3s")
	s.Master.Launch()
	for _, p := range s.Chunkservers {
		p.Launch()
	}
	s.WaitAlive()
}

// wantRestored checks the files of a fixture after a restore.
func (s *site) wantRestored(f fixture) {
	s.t.Helper()
	s.wantLevel(max(f.level, proto.OldestLevel))
	m := s.mount("client")
	s.wantManifest(m, s.read("manifest"))
	s.wantReports(f)
	s.Shell(filepath.Join(m.Path, "tree"), "cp large new && sync new")
	s.useLevels(m, f.level)
	s.untilSuccess("fsck")
}

func TestReleasedDirectoryRestores(t *testing.T) {
	// A clean fixture with a backup is restored from that instead.
	selected := func(f fixture) bool { return !f.layout.group && !f.hasBackup() }
	withFixtures(t, selected, func(_ *testing.T, f fixture, s *site) {
		s.restore(f, "old-master")
		s.wantRestored(f)
	})
}

func TestReleasedBackupRestores(t *testing.T) {
	withFixtures(t, fixture.hasBackup, func(_ *testing.T, f fixture, s *site) {
		s.restore(f, "backup")
		s.wantRestored(f)
	})
}

// Clones have had tags only since 0.4.0, but those made after the upgrade count for an older backup too.
func TestOldBackupFindsLaterClones(t *testing.T) {
	selected := func(f fixture) bool { return f.version == "0.3.0" && f.hasBackup() && !f.layout.group }
	withFixtures(t, selected, func(_ *testing.T, f fixture, s *site) {
		s.Restart()
		m := s.mount("client")
		s.Tool("snapshot", "create", ":/", "shares-all").Must()
		sum := s.Shell(m.Path, "echo changed 1<>tree/large; sync tree/large; sha256sum tree/large")
		m.Stop()
		s.Stop()
		s.restore(f, "backup")
		s.Shell(s.mount("client").Path, fmt.Sprintf("sha256sum -c <<<%q", strings.TrimSpace(sum)))
	})
}
