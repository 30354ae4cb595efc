package workload

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"

	"golang.org/x/sys/unix"
)

// CheckPrograms returns an error if a workload needs a program that is not installed.
func CheckPrograms(list []*Workload) error {
	for _, w := range list {
		if _, err := exec.LookPath(w.program); w.program != "" && err != nil {
			return fmt.Errorf("%s needs %s, which is not installed", w.Name, w.program)
		}
	}
	return nil
}

// Space estimates the bytes that the workloads leave in their directory, before replication.
func Space(list []*Workload) (total int64) {
	counted := map[string]bool{}
	for _, w := range list {
		if files := cmp.Or(w.files, w.Name); !counted[files] {
			counted[files] = true
			total += w.Bytes
		}
	}
	return total
}

const dropCachesFile = "/proc/sys/vm/drop_caches"

// CanDropCaches reports whether this process may call DropCaches.
func CanDropCaches() bool { return unix.Access(dropCachesFile, unix.W_OK) == nil }

// DropCaches empties the kernel's page, dentry and inode caches for the whole machine.
func DropCaches() error {
	unix.Sync() // dirty pages cannot be dropped
	return os.WriteFile(dropCachesFile, []byte("3"), 0)
}
