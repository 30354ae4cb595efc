//go:build release

package upgrade

import (
	"flag"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
)

var releaseDir = flag.String("release", "", "directory with the programs of a release, named after it")

// releasedSite returns a blank site whose servers are the release's.
func releasedSite(t *testing.T, l layout) *site {
	if *releaseDir == "" {
		t.Fatal("-release is missing: run 'make test-upgrade'")
	}
	s := blankSite(t, l)
	for _, p := range s.servers() {
		p.UseBinaries(*releaseDir)
	}
	return s
}

// releaseLevel asks the release for its newest level, because it may be a commit between releases.
func releaseLevel(t *testing.T) proto.FeatureLevel {
	s := releasedSite(t, loopbackLayout)
	s.Restart()
	defer s.Stop()
	return s.level()
}

func (s *site) releasedMount() *cluster.Mount {
	s.t.Helper()
	m := s.newMount("client")
	m.UseBinaries(*releaseDir)
	m.Launch()
	m.WaitReady()
	return m
}

// releasedTool runs the release's CLI as the administrator of an isolated site, and returns its
// standard output.
func (s *site) releasedTool(args ...string) string {
	s.t.Helper()
	command := []string{
		"-c", `{ errors=$("$@" 2>&1 >&3); } 3>&1 || { echo "$errors"; exit 1; }`, "bash",
		"nsenter", "--net=" + s.network.Host(s.t, "operator").NamespacePath(),
		"env", "DISTRIFS_MASTER=" + s.MasterList(), filepath.Join(*releaseDir, "distrifs"),
	}
	return s.Command(s.Dir, "bash", append(command, args...)...).Must()
}

func (s *site) releasedToken(role string, flags ...string) string {
	s.t.Helper()
	return strings.TrimSpace(s.releasedTool(slices.Concat([]string{"token", "create", "--role", role}, flags)...))
}

// releasedJoin saves the credentials of a new identity in dir, and returns the token that it used.
func (s *site) releasedJoin(name, dir, role string, limits ...string) (token string) {
	s.t.Helper()
	token = s.releasedToken(role, append(limits, "--name", name)...)
	s.releasedTool("join", "--force", "--credentials", dir, token)
	return token
}

// foundGroup starts a secure cluster with three masters as docs/GETTING-STARTED.md does.
func (s *site) foundGroup() {
	s.releasedTool("init", "--dir", s.Master.Dir, "--credentials", s.AdminDir())
	s.Master.Launch()
	s.WaitAlive()
	for _, p := range s.Masters[1:] {
		s.releasedJoin(p.Name, filepath.Join(p.Dir, "credentials"), "master")
		p.Launch()
		s.WaitMasters()
	}
	for _, p := range s.Chunkservers {
		s.releasedJoin(p.Name, p.Credentials, "chunkserver")
		p.Launch()
	}
	s.releasedJoin("client", s.credentials("client"), "client")
	s.WaitAlive()
}

// populate starts a released site and writes a tree that is partly in a checkpoint and partly in
// the log. Only an isolated site has the three hosts that erasure coding needs.
func (s *site) populate() *cluster.Mount {
	level := releaseLevel(s.t)
	s.equip(level)
	if s.group {
		s.foundGroup()
	} else {
		s.Restart()
	}
	m := s.releasedMount()
	s.Shell(m.Path, populate)
	if s.isolated {
		s.Shell(m.Path, "cd tree; mkdir coded pair exported; sync .")
		s.releasedTool("policy", "set", ":/tree/coded", "--erasure", "2+1", "--after", "0s")
		s.releasedTool("policy", "set", ":/tree/pair", "--replicas", "2", "--spread", "host")
		s.Shell(m.Path, populatePolicies)
		s.waitCoded(m, 3)
		s.populateTiers(m)
	}
	if s.group {
		s.releasedJoin("limited", s.credentials("limited"), "client", "--export", "/tree/exported", "--read-only", "--root-squash")
	}
	s.storeLevels(m, "checkpointed")
	s.Restart()
	s.storeLevels(m, "logged")
	s.Shell(m.Path, modify)
	if s.isolated {
		s.Shell(m.Path, modifyPolicies)
		s.waitCoded(m, 4)
	}
	return m
}

// populateTiers leaves the three chunks of two files on the cold tier.
func (s *site) populateTiers(m *cluster.Mount) {
	s.t.Helper()
	s.Shell(m.Path, "mkdir tree/tiered; sync tree")
	s.releasedTool("policy", "set", ":/tree/tiered", "--replicas", "2", "--label", "ssd", "--cold-label", "hdd", "--after", "1s")
	s.Shell(m.Path, populateTiers)
	m.Remount()
	cluster.Until(s.t, cluster.JobLimit, "the files are on the cold tier", func() error {
		reply, err := s.Policy("/tree/tiered")
		if err == nil && reply.GetUsage().GetCold().GetChunks() != 3 {
			return fmt.Errorf("they are not: %v", reply)
		}
		return cluster.PolicyMet(reply, err)
	})
}

// storeLevels uses the features of levelScripts that the release has.
func (s *site) storeLevels(m *cluster.Mount, dir string) {
	s.t.Helper()
	store, _ := scriptsUpTo(s.level())
	s.runLevelScript(m, filepath.Join(*releaseDir, "distrifs"), dir, store)
}

// waitCoded remounts first, because the master delays coding a file that a client may still write.
func (s *site) waitCoded(m *cluster.Mount, chunks uint64) {
	s.t.Helper()
	m.Remount()
	if usage := s.WaitPolicy(cluster.JobLimit, "/tree/coded"); usage.GetCoded().GetChunks() != chunks {
		s.t.Fatalf("want %d coded chunks: %v", chunks, usage)
	}
}
