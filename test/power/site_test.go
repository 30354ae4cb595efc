package power

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// recoveryLimit is reached only by a site that does not come back by itself.
const recoveryLimit = 2 * time.Minute

// deadAfter is short, so that a late server need not be waited for long. The master goes on without
// one after twice that time.
const (
	deadAfter = 4 * time.Second
	lateBy    = 2*deadAfter + 3*time.Second
)

// site is a cluster and its mounts, all on one power supply.
type site struct {
	*cluster.Cluster
	t      *testing.T
	random *rand.Rand
	supply *supply
	disks  []*disk
	added  string         // the directory for addDisk
	jobs   []*cluster.Job // that end with the power
}

// newSite gives any three servers in a row the three filesystems.
func newSite(t *testing.T, seed uint64, o cluster.Options) *site {
	s := &site{t: t, random: rand.New(rand.NewPCG(seed, 0)), supply: newSupply(t), added: t.TempDir()}
	o.ChunkSize, o.Memory, o.Secure, o.Background = 1<<20, true, true, -1
	o.MasterArgs = []string{"--http", "none", "--dead-after", deadAfter.String(), "--checkpoint-every", "2s"}
	o.ChunkdArgs = []string{"--http", "none"}
	first := s.random.IntN(len(filesystems))
	o.MountDisk = func(path string) {
		kind := filesystems[(first+len(s.disks))%len(filesystems)]
		s.disks = append(s.disks, newDisk(t, s.supply, path, path+".img", kind))
	}
	t.Cleanup(s.removeDisks)
	s.Cluster = cluster.Start(t, o)
	t.Cleanup(s.keepLogs)
	t.Cleanup(s.supply.release) // after a failure during a cut
	return s
}

// addDisk returns where it has mounted a disk that outlasts the cluster's processes.
func (s *site) addDisk(name string, kind filesystem) (path string) {
	path = filepath.Join(s.added, name)
	s.disks = append(s.disks, newDisk(s.t, s.supply, path, filepath.Join(s.Dir, name+".img"), kind))
	return path
}

func (s *site) removeDisks() {
	for _, d := range s.disks {
		if filepath.Dir(d.path) == s.added { // the cluster has unmounted the others
			expect.NoError(s.t, d.unmount(unix.MNT_DETACH))
		}
		expect.NoError(s.t, d.medium.Close())
	}
}

// disksOf returns the disks of a server, which have one kind of filesystem.
func (s *site) disksOf(p *cluster.Process) []*disk {
	return slices.DeleteFunc(slices.Clone(s.disks), func(d *disk) bool { return !slices.Contains(p.Args, d.path) })
}

func (s *site) servers() []*cluster.Process { return slices.Concat(s.Masters, s.Chunkservers) }

// cut ends everything now.
func (s *site) cut() {
	s.supply.hold()
	s.finishCut(nil)
}

// finishCut ends everything while the flushes are held, and releases them. No process lives to see
// its disk fail. The exact disks lose power at this instant. Others may outlast their processes for
// long enough that the kernel commits its journal, or begins to write the page cache back.
func (s *site) finishCut(exact []*disk) {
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
	for _, j := range s.jobs { // one that waits for a mount dies only with it
		if !j.Done() {
			_ = syscall.Kill(-j.Pid(), syscall.SIGKILL) // it may just have ended
		}
	}
	for _, p := range processes {
		expect.NoError(s.t, syscall.Kill(-p.Pid(), syscall.SIGKILL))
	}
	var committing []*disk
	for _, d := range s.disks {
		switch fate := s.random.IntN(4); {
		case fate < 2 || slices.Contains(exact, d):
			d.powerOff()
		case fate == 2:
			d.powerOffInNextFlush() // that of the unmount, if none is under way
		default:
			committing = append(committing, d)
		}
	}
	s.supply.release()
	for _, m := range s.Mounts { // this aborts the requests that a mount's own threads wait for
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
	for _, d := range committing {
		d.commitJournal()
		d.powerOff()
	}
	var kept []string
	for _, d := range s.disks {
		kept = append(kept, d.reboot(s.random.Uint64()))
	}
	s.logf("unflushed blocks kept: %s", strings.Join(kept, ", "))
}

func (s *site) logf(format string, args ...any) {
	s.t.Helper()
	s.t.Log(time.Now().Format("15:04:05.000"), fmt.Sprintf(format, args...))
}

// startServers starts them in any order, with up to that pause after each. The late ones start when
// the others have had the time to give up on them.
func (s *site) startServers(pause time.Duration, late ...*cluster.Process) {
	servers := s.servers()
	s.random.Shuffle(len(servers), reflect.Swapper(servers))
	start := func(lateOnes bool) {
		for _, p := range servers {
			if slices.Contains(late, p) == lateOnes {
				p.Launch()
				time.Sleep(s.upTo(pause))
			}
		}
	}
	start(false)
	if len(late) > 0 {
		time.Sleep(lateBy)
		start(true)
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
