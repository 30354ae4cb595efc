package posix

import (
	"cmp"
	"flag"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/internal/idmap"
	"github.com/distrifs/distrifs/test/kernels"
)

func TestMain(m *testing.M) { cluster.Main(m) }

func init() { cluster.WithoutRaceDetector() }

var localOnly = flag.Bool("tables.local", false, "ask the local filesystem alone: to write tables with")

// swappedIDs stores the tables' users and groups under other numbers. It maps every ID, so that no
// answer changes.
var swappedIDs = []syscall.SysProcIDMap{
	{ContainerID: 0, HostID: 0, Size: 1},
	{ContainerID: 100001, HostID: 1, Size: 100000},
	{ContainerID: 1, HostID: 100001, Size: 100000},
	{ContainerID: 200001, HostID: 200001, Size: math.MaxUint32 - 200001},
}

// TestCalls runs the tables on a mount, on an ID-mapped mount of that, and on tmpfs.
func TestCalls(t *testing.T) {
	cluster.NeedsRoot(t, "to act as several users")
	c := cluster.Bare(t)
	folders := []struct{ name, path string }{{"tmpfs", localFolder(t, c)}}
	if !*localOnly {
		c = cluster.Start(t, cluster.Options{Memory: true})
		mount := c.Mount("-o", "dev").Path
		folders = append(folders, struct{ name, path string }{"mount", mount})
		if !kernels.FUSEIDMaps.Missing(t, "the ID-mapped mount") {
			c.Shell(mount, "mkdir -m 755 mapped")
			folders = append(folders, struct{ name, path string }{"ID-mapped mount", idmap.New(t, swappedIDs...).Mount(t, mount+"/mapped")})
		}
	}
	for _, name := range tableNames() {
		t.Run(name, func(t *testing.T) {
			cases, err := readTable(name)
			expect.NoError(t, err)
			for _, folder := range folders {
				answers := map[string]string{}
				out, err := c.Job("table", folder.path, name).Wait(cluster.JobLimit)
				for _, line := range strings.Split(out, "\n") {
					if words := strings.SplitN(line, " ", 3); len(words) == 3 {
						answers[words[0]+" "+words[1]] = words[2]
					}
				}
				if err != nil {
					t.Errorf("%s: %v: ...%s", folder.name, err, out[max(0, len(out)-200):])
				}
				for _, c := range cases {
					if folder.name == "ID-mapped mount" {
						c = c.mapped()
					}
					for _, complaint := range c.supported(t, answers, folder.name).check(answers, folder.name == "tmpfs") {
						t.Errorf("testdata/%s.txt:%d: on the %s %s", name, c.line, folder.name, complaint)
					}
				}
			}
		})
	}
}

// mapped returns a case with the answers of the ID-mapped mount.
func (c testCase) mapped() testCase {
	c.steps = slices.Clone(c.steps)
	for i, s := range c.steps {
		c.steps[i].want = cmp.Or(s.mapped, s.want)
	}
	return c
}

// check compares the answers to a case with what it says.
func (c *testCase) check(answers map[string]string, local bool) (complaints []string) {
	for i, s := range c.steps {
		got, ok := answers[fmt.Sprintf("%d %d", c.line, i)]
		want := s.expected(local)
		switch {
		case !ok:
			return append(complaints, fmt.Sprintf("%q was not answered: %s", s.text, answers[fmt.Sprintf("%d stopped", c.line)]))
		case want == "" && failure(got):
			complaints = append(complaints, fmt.Sprintf("%q failed: %s", s.text, got))
		case want != "" && want != got:
			complaints = append(complaints, fmt.Sprintf("%.200q gave %.200s", s.text, got))
		}
	}
	return complaints
}

// expected is the answer of tmpfs or of the mount; "" stands for any success.
func (s *step) expected(local bool) string {
	if local {
		return s.local
	}
	return s.want
}

// failure tells whether an answer is an errno.
func failure(answer string) bool {
	return len(answer) > 2 && answer[0] == 'E' && answer == strings.ToUpper(answer) && answer != "END" && !strings.Contains(answer, " ")
}

// localFolder is a tmpfs of its own.
func localFolder(t *testing.T, c *cluster.Cluster) string {
	t.Helper()
	dir := filepath.Join(t.TempDir(), "tmpfs")
	c.Shell("/", "mkdir "+dir+"; mount -t tmpfs -o mode=755 tmpfs "+dir)
	t.Cleanup(func() { c.Shell("/", "umount --recursive "+dir) })
	return dir
}

// TestComplaints: the tables can fail.
func TestComplaints(t *testing.T) {
	cases, err := parseTable("creat f 644; unlink g = ENOENT; stat f size = 0, locally 1")
	expect.NoError(t, err)
	c := cases[0]
	right := map[string]string{"1 0": "0", "1 1": "ENOENT", "1 2": "0"}
	if complaints := c.check(right, false); complaints != nil {
		t.Errorf("%v", complaints)
	}
	for _, wrong := range []map[string]string{
		{"1 0": "EIO", "1 1": "ENOENT", "1 2": "0"},
		{"1 0": "0", "1 1": "0", "1 2": "0"},
		{"1 0": "0", "1 1": "ENOENT", "1 2": "1"},
		{"1 0": "0", "1 1": "ENOENT"},
	} {
		if len(c.check(wrong, false)) != 1 {
			t.Errorf("%v: %v", wrong, c.check(wrong, false))
		}
	}
	if len(c.check(right, true)) != 1 {
		t.Error("a local difference was not looked for")
	}
}
