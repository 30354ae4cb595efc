package cluster

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/distrifs/distrifs/internal/mounts"
)

var oomKills = regexp.MustCompile(`(?m)^oom_kill ([1-9]\d*)$`)

// LimitedCgroup returns the directory of a new cgroup whose parent has so much memory and no swap,
// or "" if the test cannot make one. The test fails if the kernel kills a process in it.
func LimitedCgroup(t testing.TB, bytes int64) string {
	table, _ := mounts.Read()
	own, _ := os.ReadFile("/proc/self/cgroup")
	for _, m := range table {
		pattern, limit, swap, events := `(?m)^0::(.*)$`, "memory.max", "memory.swap.max", "memory.events"
		if m.Type == "cgroup" && slices.Contains(m.Super, "memory") {
			pattern, limit, swap, events = `(?m):memory:(.*)$`, "memory.limit_in_bytes", "memory.swappiness", "inner/memory.oom_control"
		} else if m.Type != "cgroup2" {
			continue
		}
		path := regexp.MustCompile(pattern).FindSubmatch(own)
		if path == nil {
			continue
		}
		parent := filepath.Join(m.Path, strings.TrimPrefix(string(path[1]), m.Root))
		if m.Type == "cgroup2" && parent != m.Path { // a cgroup that has processes cannot limit its children
			parent = filepath.Dir(parent)
		}
		dir, err := os.MkdirTemp(parent, "distrifs-test-")
		if err != nil {
			continue
		}
		inner := filepath.Join(dir, "inner")
		t.Cleanup(func() {
			text, _ := os.ReadFile(filepath.Join(dir, events))
			if kills := oomKills.FindSubmatch(text); kills != nil {
				t.Errorf("the kernel has killed %s processes for exceeding %d MiB", kills[1], bytes>>20)
			}
			Until(t, time.Minute, "the cgroup is removed", func() error {
				_ = syscall.Rmdir(inner) // if it stays, so does dir
				return syscall.Rmdir(dir)
			})
		})
		if os.WriteFile(filepath.Join(dir, limit), []byte(strconv.FormatInt(bytes, 10)), 0) == nil && os.Mkdir(inner, 0o755) == nil {
			_ = os.WriteFile(filepath.Join(dir, swap), []byte("0"), 0) // the kernel may not account for swap
			return inner
		}
	}
	return ""
}
