package machine

import (
	"testing"
	"testing/fstest"
)

const (
	unified = "30 1 0:26 / /cg rw - cgroup2 cgroup2 rw\n"
	hybrid  = "31 1 0:27 / /cpu rw - cgroup cgroup rw,cpu\n32 1 0:28 / /mem rw - cgroup cgroup rw,memory\n" + unified
)

func cgroupFiles(mountinfo, cgroup string, files map[string]string) fstest.MapFS {
	root := fstest.MapFS{"proc/self/mountinfo": {Data: []byte(mountinfo)}, "proc/self/cgroup": {Data: []byte(cgroup + "\n")}}
	for name, text := range files {
		root[name] = &fstest.MapFile{Data: []byte(text + "\n")}
	}
	return root
}

func TestCgroupLimit(t *testing.T) {
	type files = map[string]string
	for _, c := range []struct {
		name, mountinfo, cgroup string
		files                   files
		want                    int64
	}{
		{"nothing mounted", "", "0::/a", files{"cg/a/memory.max": "5"}, noLimit},
		{"unlimited", unified, "0::/a", files{"cg/a/memory.max": "max", "cg/a/memory.high": "max"}, noLimit},
		{"own", unified, "0::/a/b:c", files{"cg/a/b:c/memory.max": "5", "cg/a/memory.max": "7", "cg/a/x/memory.max": "1"}, 5},
		{"ancestor", unified, "0::/a/b/c", files{"cg/a/b/c/memory.max": "9", "cg/a/memory.max": "7"}, 7},
		{"high", unified, "0::/a/b", files{"cg/a/b/memory.max": "9", "cg/a/memory.high": "3"}, 3},
		{"cgroup namespace", unified, "0::/", files{"cg/memory.max": "4"}, 4},
		{"outside the namespace", unified, "0::/../b", files{"cg/memory.max": "4", "b/memory.max": "2"}, noLimit},
		{"subtree", "30 1 0:26 /pod /cg rw - cgroup2 none rw\n", "0::/pod/c", files{"cg/c/memory.max": "6", "cg/pod/c/memory.max": "1"}, 6},
		{"another subtree", "30 1 0:26 /pod /cg rw - cgroup2 none rw\n", "0::/pod2", files{"cg/memory.max": "6"}, noLimit},
		{"v1", hybrid, "2:cpu:/x\n1:memory:/a\n0::/", files{"mem/a/memory.limit_in_bytes": "8", "mem/x/memory.limit_in_bytes": "1"}, 8},
		{"v1 ancestor", hybrid, "1:memory:/a/b", files{
			"mem/a/b/memory.limit_in_bytes": "9223372036854771712", "mem/a/b/memory.stat": "rss 1\nhierarchical_memory_limit 7\ntotal_rss 1"}, 7},
		{"v1 container", "32 1 0:28 /docker/1 /mem ro - cgroup cgroup rw,memory\n", "1:memory:/docker/1", files{"mem/memory.limit_in_bytes": "8"}, 8},
	} {
		if got := cgroupLimit(cgroupFiles(c.mountinfo, c.cgroup, c.files)); got != c.want {
			t.Errorf("%s: got %d, want %d", c.name, got, c.want)
		}
	}
}

func FuzzCgroupLimit(f *testing.F) {
	f.Add(hybrid, "1:memory:/a\n0::/a", "5")
	f.Add("30 1 0:26 / cg/ rw - cgroup2 cgroup2 rw\n", "0::/a", "-1")
	f.Fuzz(func(t *testing.T, mountinfo, cgroup, limit string) {
		if got := cgroupLimit(cgroupFiles(mountinfo, cgroup, map[string]string{"cg/a/memory.max": limit, "mem/a/memory.stat": limit})); got <= 0 {
			t.Errorf("the limit is %d", got)
		}
	})
}
