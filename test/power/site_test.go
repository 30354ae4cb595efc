package power

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// recoveryLimit is reached only by a site that does not come back by itself.
const recoveryLimit = 2 * time.Minute

// site is a cluster and its mounts, all on one power supply.
type site struct {
	*cluster.Cluster
	t      *testing.T
	random *rand.Rand
	disks  []disk
	jobs   []*cluster.Job // that end with the power
}

func newSite(t *testing.T, seed uint64, o cluster.Options) *site {
	s := &site{t: t, random: rand.New(rand.NewPCG(seed, 0))}
	o.ChunkSize, o.Memory, o.Secure, o.Background = 1<<20, true, true, -1
	o.MasterArgs, o.ChunkdArgs = []string{"--http", "none"}, []string{"--http", "none"}
	o.MountDisk = s.addDisk
	s.Cluster = cluster.Start(t, o)
	t.Cleanup(s.keepLogs)
	return s
}

// addDisk makes each three disks in a row include both filesystems.
func (s *site) addDisk(path string) {
	kind := [...]int{0, 1, s.random.IntN(2)}[len(s.disks)%3]
	s.disks = append(s.disks, newDisk(s.t, path, [...]string{"ext4", "xfs"}[kind]))
}

func (s *site) servers() []*cluster.Process { return slices.Concat(s.Masters, s.Chunkservers) }

// cut ends everything at one instant. No process lives to see another one die, or its disk fail.
func (s *site) cut() {
	processes := s.servers()
	for _, m := range s.Mounts {
		if m.Running() {
			processes = append(processes, m.Process)
		}
	}
	for _, p := range processes {
		if !p.Running() {
			s.t.Fatalf("%s has ended with exit code %d", p.Name, p.ExitCode())
		}
	}
	for _, p := range processes {
		expect.NoError(s.t, syscall.Kill(-p.Pid(), syscall.SIGSTOP)) // with a mount's worker
	}
	for _, p := range s.servers() { // a thread of a mount may wait in the kernel for the mount itself
		p.Pause()
	}
	for _, d := range s.disks {
		if s.random.IntN(3) == 0 {
			d.commitJournal()
		}
		d.shutDown()
	}
	for _, j := range s.jobs { // one that waits for a mount dies only with it
		if !j.Done() {
			_ = syscall.Kill(-j.Pid(), syscall.SIGKILL) // it may just have ended
		}
	}
	for _, p := range processes {
		expect.NoError(s.t, syscall.Kill(-p.Pid(), syscall.SIGKILL))
	}
	for _, m := range s.Mounts { // this aborts the requests that such a thread waits for
		if slices.Contains(processes, m.Process) {
			expect.NoError(s.t, unix.Unmount(m.Path, unix.MNT_FORCE|unix.MNT_DETACH))
		}
	}
	for _, p := range processes {
		p.Wait(cluster.StopLimit)
	}
	for _, j := range s.jobs {
		j.Kill()
	}
	s.jobs = nil
	for _, d := range s.disks {
		d.reboot()
	}
}

// startServers starts them in any order, with up to that pause after each.
func (s *site) startServers(pause time.Duration) {
	servers := s.servers()
	for _, i := range s.random.Perm(len(servers)) {
		servers[i].Launch()
		time.Sleep(s.upTo(pause))
	}
}

func (s *site) upTo(d time.Duration) time.Duration {
	return time.Duration(s.random.Int64N(int64(d) + 1))
}

func (s *site) awaitHealth() {
	s.t.Helper()
	cluster.Until(s.t, recoveryLimit, "health is OK", func() error {
		out, err := s.Tool("health", "--json").Wait(cluster.JobLimit)
		if err != nil && !onlyLacksReflinks(out) {
			time.Sleep(500 * time.Millisecond) // each try costs a process and a handshake
			return fmt.Errorf("%w: %s", err, out)
		}
		return nil
	})
}

// onlyLacksReflinks reports whether the one warning is that writes after snapshots copy whole chunks.
// That is true of the site's ext4 disks with or without a cut.
func onlyLacksReflinks(health string) bool {
	type problem struct{ Code, Severity string }
	var verdict struct{ Problems []problem }
	err := json.Unmarshal([]byte(health), &verdict)
	warnings := slices.DeleteFunc(verdict.Problems, func(p problem) bool { return p.Severity == "ok" })
	return err == nil && slices.Equal(warnings, []problem{{"chunk_copies", "warning"}})
}

// keepLogs saves what a diagnosis needs.
func (s *site) keepLogs() {
	if !s.t.Failed() {
		return
	}
	if slices.ContainsFunc(s.Masters, (*cluster.Process).Running) {
		for _, command := range []string{"fsck", "events"} {
			out, _ := s.Tool(command).Wait(cluster.StopLimit)
			expect.NoError(s.t, os.WriteFile(s.Dir+"/"+command+".log", []byte(out), 0o644))
		}
	}
	dir, err := os.MkdirTemp("", "distrifs-power-")
	expect.NoError(s.t, err)
	s.Shell(s.Dir, "cp *.log "+dir)
	s.t.Logf("the whole logs, the events and the output of fsck are in %s", dir)
}
