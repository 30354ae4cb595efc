package upgrade

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// release is a row of the file "releases".
type release struct {
	version, commit string
	level           proto.FeatureLevel
}

func releases(t *testing.T) (all []release) {
	table, err := os.ReadFile("releases")
	expect.NoError(t, err)
	for line := range strings.Lines(string(table)) {
		if !strings.HasPrefix(line, "#") {
			var r release
			_, err := fmt.Sscan(line, &r.version, &r.commit, &r.level)
			expect.NoError(t, err)
			all = append(all, r)
		}
	}
	return all
}

// fixture describes an archive in testdata.
type fixture struct {
	release
	layout layout
	killed bool
}

func (f fixture) String() string {
	end := "clean"
	if f.killed {
		end = "killed"
	}
	return f.version + "-" + f.layout.name + "-" + end
}

func (f fixture) archive() string { return filepath.Join("testdata", f.String()+".tar.gz") }

func (f fixture) hasPolicies() bool { return f.level >= 6 }

func (f fixture) hasTiersAndCache() bool { return f.level >= 15 }

func (f fixture) hasBackup() bool { return f.level >= 3 && !f.killed }

func fixtures(t *testing.T) (all []fixture) {
	for _, r := range releases(t) {
		layouts := []layout{singleLayout, groupLayout}
		if r.level == 1 {
			layouts = []layout{loopbackLayout}
		}
		for _, l := range layouts {
			all = append(all, fixture{r, l, false}, fixture{r, l, true})
		}
	}
	return all
}

// withFixtures runs test in parallel on a stopped copy of each selected fixture.
func withFixtures(t *testing.T, selected func(fixture) bool, test func(*testing.T, fixture, *site)) {
	t.Parallel()
	list := slices.DeleteFunc(fixtures(t), func(f fixture) bool { return !selected(f) })
	if len(list) == 0 {
		t.Fatal("no fixture is selected")
	}
	for _, f := range list {
		t.Run(f.String(), func(t *testing.T) {
			t.Parallel()
			s := unpackedSite(t, f.layout, f.archive())
			s.equip(f.level)
			test(t, f, s)
		})
	}
}

// unpackedSite returns a stopped cluster with the directories of an archive.
func unpackedSite(t *testing.T, l layout, archive string) *site {
	s := blankSite(t, l)
	s.Command(".", "tar", "-xzf", archive, "-C", s.Dir).Must()
	for _, p := range s.Chunkservers {
		adoptOrigin(t, filepath.Join(p.Dir, "origin"))
	}
	return s
}

// adoptOrigin makes an unpacked directory the original. The origin file of a killed chunkserver
// holds its own birth time, so the chunkserver would otherwise detect a copy instead of a crash.
func adoptOrigin(t *testing.T, path string) {
	line, err := os.ReadFile(path)
	if os.IsNotExist(err) {
		return
	}
	expect.NoError(t, err)
	dir, pin, err := disk.Pin(disk.OS, filepath.Dir(path))
	expect.NoError(t, err)
	defer pin.Close()
	birth, err := disk.Birth(dir, path)
	expect.NoError(t, err)
	expect.NoError(t, os.WriteFile(path, regexp.MustCompile(`\d+\n$`).ReplaceAll(line, fmt.Appendln(nil, birth)), 0o600))
}

// reports returns the commands whose JSON output the fixture holds, by file name.
func (f fixture) reports() map[string][]string {
	reports := map[string][]string{}
	if f.hasPolicies() {
		for _, dir := range []string{"coded", "pair"} {
			reports["policy-"+dir+".json"] = []string{"policy", "get", "--json", ":/tree/" + dir}
		}
	}
	if f.level >= 10 {
		for _, dir := range []string{"checkpointed", "logged"} {
			reports["snapshots-"+dir+".json"] = []string{"snapshot", "list", "--json", ":/tree/" + dir + "/snapped"}
			reports["quotas-"+dir+".json"] = []string{"quota", "list", "--json", ":/tree/" + dir + "/limited"}
		}
	}
	if f.hasTiersAndCache() {
		reports["policy-tiered.json"] = []string{"policy", "get", "--json", ":/tree/tiered"}
		for _, dir := range []string{"checkpointed", "logged"} {
			reports["total-"+dir+".json"] = []string{"volume", "info", "--json", ":/tree/" + dir + "/capped"}
		}
	}
	if f.layout.group {
		reports["identities.json"] = []string{"identities", "list", "--json"}
	}
	return reports
}

// volatileKeys are those of a report that do not describe stored state.
var volatileKeys = []string{"connections", "free_bytes", "total_bytes"}

// covers reports whether the JSON value current has all keys and values of recorded.
func covers(current, recorded any) bool {
	switch recorded := recorded.(type) {
	case map[string]any:
		object, ok := current.(map[string]any)
		for key, value := range recorded {
			ok = ok && (slices.Contains(volatileKeys, key) || covers(object[key], value))
		}
		return ok
	case []any:
		list, ok := current.([]any)
		return ok && slices.EqualFunc(list, recorded, covers)
	}
	return current == recorded
}

// wantReports waits, because chunks count as degraded until every chunkserver has reported.
func (s *site) wantReports(f fixture) {
	s.t.Helper()
	for name, args := range f.reports() {
		var recorded any
		expect.NoError(s.t, json.Unmarshal([]byte(s.read(name)), &recorded))
		cluster.Until(s.t, cluster.StartLimit, "the output matches "+name, func() error {
			var current any
			out, err := s.Tool(args...).Wait(cluster.StopLimit)
			if err != nil || json.Unmarshal([]byte(out), &current) != nil || !covers(current, recorded) {
				return fmt.Errorf("got %s (%v), want %s", out, err, s.read(name))
			}
			return nil
		})
	}
}

func TestEveryReleaseIsRecorded(t *testing.T) {
	manual, err := os.ReadFile("../../docs/UPGRADING.md")
	expect.NoError(t, err)
	for _, r := range releases(t) {
		if row := fmt.Sprintf("| %s | %s | %d |", r.version, r.commit, r.level); !strings.Contains(string(manual), row) {
			t.Errorf("docs/UPGRADING.md lacks the row %s", row)
		}
	}
	var want []string
	for _, f := range fixtures(t) {
		want = append(want, f.archive())
	}
	slices.Sort(want)
	if got, err := filepath.Glob("testdata/*.tar.gz"); !slices.Equal(got, want) {
		t.Errorf("the fixtures are %v (%v), want %v", got, err, want)
	}
}
