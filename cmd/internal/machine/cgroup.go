package machine

import (
	"io/fs"
	"math"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/distrifs/distrifs/internal/mounts"
)

const noLimit = math.MaxInt64

// cgroupLimit returns the lowest memory limit of this process's cgroup and its ancestors, in bytes.
// root is the filesystem at "/". Whatever cannot be read sets no limit.
func cgroupLimit(root fs.FS) int64 {
	read := func(name string) string {
		text, _ := fs.ReadFile(root, strings.TrimPrefix(name, "/"))
		return string(text)
	}
	table, limit := mounts.Parse(read("/proc/self/mountinfo")), int64(noLimit)
	for line := range strings.Lines(read("/proc/self/cgroup")) { // cgroups(7): "ID:CONTROLLERS:PATH"
		fields := strings.SplitN(strings.TrimSuffix(line, "\n"), ":", 3)
		if len(fields) < 3 {
			continue
		}
		v2, v1 := fields[1] == "", slices.Contains(strings.Split(fields[1], ","), "memory")
		for _, m := range table {
			dir, visible := cgroupDir(&m, fields[2])
			switch {
			case visible && v2 && m.Type == "cgroup2":
				for ; ; dir = path.Dir(dir) {
					// Above memory.high a process is not killed, but throttled to a standstill.
					limit = min(limit, parseLimit(read(dir+"/memory.max")), parseLimit(read(dir+"/memory.high")))
					if dir == path.Clean(m.Path) || dir == path.Dir(dir) {
						break
					}
				}
			case visible && v1 && m.Type == "cgroup" && slices.Contains(m.Super, "memory"):
				_, inherited, _ := strings.Cut(read(dir+"/memory.stat"), "hierarchical_memory_limit ")
				limit = min(limit, parseLimit(read(dir+"/memory.limit_in_bytes")), parseLimit(inherited))
			}
		}
	}
	return limit
}

// cgroupDir returns where a mount shows a cgroup. A container's mount often shows only a subtree.
func cgroupDir(m *mounts.Mount, cgroup string) (dir string, visible bool) {
	rest, visible := strings.CutPrefix(cgroup+"/", strings.TrimSuffix(m.Root, "/")+"/")
	return path.Join(m.Path, rest), visible && !slices.Contains(strings.Split(rest, "/"), "..")
}

// parseLimit reads the number on the first line. "max" is none.
func parseLimit(text string) int64 {
	text, _, _ = strings.Cut(text, "\n")
	if n, err := strconv.ParseInt(text, 10, 64); err == nil && n > 0 {
		return n
	}
	return noLimit
}
