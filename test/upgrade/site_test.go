package upgrade

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

func TestMain(m *testing.M) {
	cluster.ShippedTimers()
	cluster.Main(m)
}

func init() { cluster.WithoutRaceDetector() }

// newestLevel is the highest feature level of today's programs.
var newestLevel = proto.SupportedLevels().Max

// layout is the shape of a cluster with three chunkservers. Fixtures depend on these values.
type layout struct {
	name      string
	chunkSize int64
	isolated  bool  // each process has a network namespace and a fixed address
	group     bool  // three masters, and secure if they are a release's
	memoryCap int64 // bytes for each process; only while a fixture is recorded
}

var (
	loopbackLayout = layout{name: "single", chunkSize: 1 << 20}
	// A chunk under 1 MiB is never coded, so a partly filled coded chunk needs a larger chunk size.
	singleLayout = layout{name: "single", chunkSize: 2 << 20, isolated: true}
	groupLayout  = layout{name: "group", chunkSize: 2 << 20, isolated: true, group: true}
)

// site is a cluster whose directories and credentials come from a release, not from the harness.
type site struct {
	*cluster.Cluster
	layout
	t       *testing.T
	network *cluster.Network
}

// blankSite returns a stopped cluster without directories.
func blankSite(t *testing.T, l layout) *site {
	s := &site{layout: l, t: t}
	if l.isolated {
		var err error
		if s.network, err = cluster.NewNetwork(t); err != nil {
			t.Skip(err)
		}
		for i, name := range []string{"master", "master-1", "master-2"} {
			if got, want := s.network.Host(t, name).Address, fmt.Sprintf("10.77.%d.2", i+1); got != want {
				t.Fatalf("the harness puts %s at %s, but the fixtures have it at %s", name, got, want)
			}
		}
	}
	s.Cluster = cluster.Start(t, cluster.Options{
		ChunkSize: l.chunkSize, Memory: true, Open: true, Network: s.network, MemoryCap: l.memoryCap,
		MasterArgs: []string{"--session-timeout", "5s"},
	})
	s.Stop()
	for l.group && len(s.Masters) < 3 {
		s.NewMaster()
	}
	for _, p := range s.servers() {
		expect.NoError(t, os.RemoveAll(p.Dir))
	}
	return s
}

func (s *site) servers() []*cluster.Process { return slices.Concat(s.Masters, s.Chunkservers) }

func (s *site) path(name string) string { return filepath.Join(s.Dir, name) }

func (s *site) read(name string) string {
	s.t.Helper()
	text, err := os.ReadFile(s.path(name))
	expect.NoError(s.t, err)
	return string(text)
}

func (s *site) write(name, text string) {
	s.t.Helper()
	expect.NoError(s.t, os.WriteFile(s.path(name), []byte(text), 0o644))
}

// credentials returns the directory of an identity's credentials. It is absent in an open cluster.
func (s *site) credentials(identity string) string {
	return filepath.Join(filepath.Dir(s.AdminDir()), identity)
}

// newMount prepares a mount that uses the identity if the cluster is secure.
func (s *site) newMount(identity string, args ...string) *cluster.Mount {
	m := s.NewMount(args...)
	m.Credentials = s.credentials(identity)
	return m
}

// newCachingMount prepares a mount whose disk cache is part of a fixture.
func (s *site) newCachingMount() *cluster.Mount {
	return s.newMount("client", "--cache-dir", s.path("cache"))
}

func (s *site) mount(identity string) *cluster.Mount {
	s.t.Helper()
	m := s.newMount(identity)
	m.Launch()
	m.WaitReady()
	return m
}

// manifest prints everything about the current directory's tree that must survive an upgrade.
// The journal's mtime is left out because recovering its length may set it.
const manifest = `export LC_ALL=C
find . -printf '%p %y mode=%m owner=%U:%G links=%n inode=%i %l\n' | sort
find . ! -name journal -printf '%p mtime=%T@\n' | sort
find . -type c -exec stat -c '%n device=%t:%T' {} +
find . -type f -print0 | sort -z | xargs -0 sha256sum
find . -print0 | sort -z | xargs -0 getfattr -h -d -m '^(user|system)' -e hex`

// fullManifest is that of the fixtures from 0.2.0 on. Only the FIFO's atime is stable, because the
// manifest reads everything else.
const fullManifest = manifest + `
find . ! -name journal -printf '%p size=%s blocks=%b ctime=%C@\n' | sort
find . -type p -printf '%p atime=%A@\n'
find . -print0 | sort -z | xargs -0 getfattr -h -d -m '^trusted' -e hex
for d in {checkpointed,logged}/{snapped,source,target}/.snapshots; do
	[ ! -d $d ] || find $d/* -type f -printf '%p mode=%m size=%s mtime=%T@ ' -exec sha256sum {} ';' | sort
done`

func (s *site) manifest(m *cluster.Mount) string {
	s.t.Helper()
	script := manifest
	if s.layout != loopbackLayout {
		script = fullManifest
	}
	return s.Shell(filepath.Join(m.Path, "tree"), script)
}

func (s *site) wantManifest(m *cluster.Mount, want string) {
	s.t.Helper()
	if got := s.manifest(m); got != want {
		s.t.Fatalf("%s shows\n%s\nwant\n%s", m.Name, got, want)
	}
}

func (s *site) level() proto.FeatureLevel {
	s.t.Helper()
	status, err := s.Status()
	expect.NoError(s.t, err)
	return proto.FeatureLevel(status.FeatureLevel)
}

func (s *site) wantLevel(want proto.FeatureLevel) {
	s.t.Helper()
	if got := s.level(); got != want {
		s.t.Fatalf("feature level %d, want %d", got, want)
	}
}

// raiseLevel retries, because the session of a killed mount blocks the raise until it expires.
func (s *site) raiseLevel(level proto.FeatureLevel) {
	s.t.Helper()
	s.untilSuccess("feature-level", fmt.Sprint(level))
	s.wantLevel(level)
}

// untilSuccess repeats a command of the CLI until it succeeds.
func (s *site) untilSuccess(args ...string) {
	s.t.Helper()
	cluster.Until(s.t, cluster.StartLimit, strings.Join(args, " ")+" succeeds", func() error {
		out, err := s.Tool(args...).Wait(cluster.StopLimit)
		if err != nil {
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// wantRefusal runs a command of the CLI that must fail with a message that contains mention.
func (s *site) wantRefusal(mention string, args ...string) {
	s.t.Helper()
	if out, err := s.Tool(args...).Wait(cluster.StopLimit); err == nil || !strings.Contains(out, mention) {
		s.t.Fatalf("%s: %v: %s; want a refusal that says %q", strings.Join(args, " "), err, out, mention)
	}
}
