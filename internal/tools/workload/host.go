package workload

import (
	"cmp"
	"fmt"
	"os/exec"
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
