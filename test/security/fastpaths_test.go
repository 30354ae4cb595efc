package security

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
)

func TestRootMountKeepsItsFastPathsToAnotherUsersServers(t *testing.T) {
	cluster.NeedsRoot(t, "to run servers as another user")
	cluster.NeedsLeases(t)
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Secure: true, Chunkservers: 1, Memory: true})
	c.RestartAs(54321)
	m := c.Mount()
	// On a starved machine a local handshake can time out, and the mount rightly takes TCP.
	cluster.Until(t, cluster.StartLimit, "the mount uses its fast paths", func() error {
		c.Shell(m.Path, `head -c 8M /dev/urandom >../source
			dd if=../source of=file bs=1M oflag=direct conv=fsync status=none`)
		err := usesFastPaths(c, m)
		if err != nil {
			m.Remount()
		}
		return err
	})
}

func usesFastPaths(c *cluster.Cluster, m *cluster.Mount) error {
	worker := m.Worker()
	borrowed := false
	for end := time.Now().Add(5 * time.Second); !borrowed && time.Now().Before(end); {
		// The mount closes the chunk files with the last descriptor of the file, so one stays open.
		targets := c.Shell(m.Path, fmt.Sprintf(`exec 3<file
			dd if=file bs=128k iflag=direct status=none | cmp - ../source || exit
			readlink /proc/%d/fd/* || true`, worker))
		for target := range strings.Lines(targets) {
			borrowed = borrowed || strings.HasPrefix(target, c.Chunkservers[0].Dir) && strings.Contains(target, "/chunk-")
		}
	}
	if !borrowed {
		return errors.New("the mount has opened no chunk file")
	}

	connections, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", worker))
	for _, target := range descriptors(worker) {
		if inode, ok := strings.CutPrefix(target, "socket:["); ok && hasField(connections, 9, strings.TrimSuffix(inode, "]")) {
			return errors.New("the mount has a TCP connection")
		}
	}
	return err
}

// descriptors maps the open files of a process, by path in /proc, to what they refer to.
func descriptors(pid int) map[string]string {
	targets := map[string]string{}
	paths, _ := filepath.Glob(fmt.Sprintf("/proc/%d/fd/*", pid)) // the pattern is valid
	for _, path := range paths {
		targets[path], _ = os.Readlink(path) // it may have been closed
	}
	return targets
}

func hasField(table []byte, column int, value string) bool {
	return slices.ContainsFunc(strings.Split(string(table), "\n"), func(line string) bool {
		fields := strings.Fields(line)
		return len(fields) > column && fields[column] == value
	})
}
