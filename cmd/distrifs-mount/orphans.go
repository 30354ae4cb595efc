package main

import (
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/fusefs"
)

// reapHelpers collects the helpers that have ended with their workers, and so have become the keeper's
// children. Its other children have their own waiters.
func reapHelpers() {
	lists, _ := filepath.Glob("/proc/self/task/*/children")
	for _, list := range lists {
		children, _ := os.ReadFile(list) // the thread may have ended
		for child := range strings.FieldsSeq(string(children)) {
			name, _ := os.ReadFile("/proc/" + child + "/comm")
			if pid, err := strconv.Atoi(child); err == nil && string(name) == fusefs.HelperName+"\n" {
				_, _ = unix.Wait4(pid, nil, unix.WNOHANG, nil) // its end brings another SIGCHLD
			}
		}
	}
}
