package faults

import (
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/samehost"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// leaveDescriptors lets a process open only so many more files, until restore is called.
func leaveDescriptors(t *testing.T, p *cluster.Process, spare int) (restore func()) {
	t.Helper()
	var low, old unix.Rlimit
	for ; spare > 0; low.Cur++ {
		if _, err := os.Lstat(fmt.Sprintf("/proc/%d/fd/%d", p.Worker(), low.Cur)); err != nil {
			spare--
		}
	}
	prlimit := func(set, get *unix.Rlimit) {
		if err := unix.Prlimit(p.Worker(), unix.RLIMIT_NOFILE, set, get); err != nil {
			t.Fatalf("%s: %v", p.Name, err)
		}
	}
	prlimit(nil, &old)
	low.Max = old.Max
	prlimit(&low, nil)
	return func() { prlimit(&old, nil) }
}

func TestServersOutlastALackOfDescriptors(t *testing.T) {
	t.Parallel()
	c := cluster.Start(t, cluster.Options{Memory: true})
	m := c.Mount()
	c.Shell(m.Path, "for i in $(seq 10); do echo $i >$i; done")
	// One descriptor is enough to accept a local connection, but not to set it up.
	restore := []func(){leaveDescriptors(t, c.Master, 1)}
	knock := func(service samehost.Service, p *cluster.Process) {
		conn, err := samehost.Connect(service, p.Address)
		if err != nil {
			t.Fatalf("%s: %v", p.Name, err)
		}
		conn.Close()
	}
	knock(samehost.Control, c.Master)
	for _, p := range c.Chunkservers {
		restore = append(restore, leaveDescriptors(t, p, 0))
		knock(samehost.Chunks, p)
	}
	synced := make(chan error, 1)
	go func() {
		f, err := os.OpenFile(m.Path+"/10", os.O_WRONLY|os.O_APPEND, 0)
		if err == nil {
			_, err = f.WriteString("11\n")
			err = errors.Join(err, f.Sync(), f.Close(), os.WriteFile(m.Path+"/12", []byte("12\n"), 0o644))
		}
		synced <- err
	}()
	expect.Logged(t, c.Master, limit, "too many open files")
	for _, undo := range restore {
		undo()
	}
	if err := <-synced; err != nil {
		t.Error(err)
	}
	c.Shell(m.Path, `[ "$(cat $(seq 10) 12)" = "$(seq 12)" ]`)
	knock(samehost.Control, c.Master)
	for _, p := range c.Chunkservers {
		knock(samehost.Chunks, p)
		if strings.Contains(p.Output(), "level=ERROR") {
			t.Errorf("%s has condemned a replica or a disk", p.Name)
		}
	}
}
