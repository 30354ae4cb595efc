package chaos

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
	"github.com/distrifs/distrifs/test/internal/expect"
)

const (
	memoryCap    = 256 << 20 // of each server and mount
	bystanderUID = 1234
	// thinkTime keeps the bystanders from using up the processors, so that what slows one is its cluster.
	thinkTime = 20 * time.Millisecond
	// leastRounds of the twin are compared, however slow the machine is.
	leastRounds = 100
)

func init() { cluster.Register("bystander", standBy) }

func become(uid int) error {
	return errors.Join(syscall.Setgroups(nil), syscall.Setgid(uid), syscall.Setuid(uid))
}

// standBy is a user's ordinary work in a directory. It prints a dot for each round.
func standBy(args []string) error {
	if err := errors.Join(become(bystanderUID), os.Mkdir(args[0], 0o755), os.Chdir(args[0])); err != nil {
		return err
	}
	for round := 0; ; round++ {
		data, name := bytes.Repeat(fmt.Appendf(nil, "%8d", round), 512), fmt.Sprint(round%8)
		f, err := os.Create("new")
		if err != nil {
			return err
		}
		_, err = f.Write(data)
		err = errors.Join(err, unix.FcntlFlock(f.Fd(), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK}),
			unix.Fsetxattr(int(f.Fd()), "user.round", data[:8], 0), f.Sync(), f.Close(), os.Rename("new", name))
		got, readErr := os.ReadFile(name)
		names, listErr := os.ReadDir(".")
		if err := errors.Join(err, readErr, listErr); err != nil {
			return err
		}
		if !bytes.Equal(got, data) || len(names) != min(round+1, 8) {
			return fmt.Errorf("round %d finds %.16q among %d names", round, got, len(names))
		}
		fmt.Print(".")
		time.Sleep(thinkTime)
	}
}

// site is a cluster with a bystander on its first mount.
type site struct {
	*cluster.Cluster
	t         *testing.T
	public    string // a directory there that any user may write to
	bystander *cluster.Job
}

func newSite(t *testing.T) *site {
	s := &site{t: t, Cluster: cluster.Start(t, cluster.Options{Masters: 3, Plain: true, MemoryCap: memoryCap, PipedLogs: true, Background: -1})}
	s.public = filepath.Join(s.Mount().Path, "public")
	s.Command("/", "mkdir", "-m", "777", s.public).Must()
	s.bystander = s.Job("bystander", s.public+"/bystander")
	s.awaitRounds(1)
	return s
}

func (s *site) rounds() int {
	s.t.Helper()
	if s.bystander.Done() {
		s.t.Fatalf("the bystander has failed: %s", strings.TrimLeft(s.bystander.Output(), "."))
	}
	return len(s.bystander.Output())
}

func (s *site) awaitRounds(goal int) {
	s.t.Helper()
	cluster.Until(s.t, cluster.JobLimit, "the bystander works", func() error {
		if done := s.rounds(); done < goal {
			return fmt.Errorf("it has done %d of %d rounds", done, goal)
		}
		return nil
	})
}

// No user, log or pausing leader stops a bystander's work or halves its speed, and no process outgrows
// its memory. The speed is a count of rounds. It is compared with that of a twin, which does the
// same work at the same time on an unharmed cluster, and so shares the machine's noise.
func TestBystander(t *testing.T) {
	testsize.Timers(t)
	faults := slices.DeleteFunc([]nuisance{
		{"block all logs", blockLogs}, {"keep pausing the leader", pauseLeaderOften}, {"let a user run away", runAway},
	}, func(n nuisance) bool { return !regexp.MustCompile(*only).MatchString(n.name) })
	if len(faults) == 0 {
		t.Skip("-chaos.only matches none of its faults")
	}
	cluster.NeedsRoot(t, "to act as other users and to cap memory")
	if cluster.LimitedCgroup(t, memoryCap) == "" {
		t.Skip("cannot make a cgroup with a memory limit")
	}
	s, twin := newSite(t), newSite(t)
	for _, f := range faults {
		began, own, twins := time.Now(), s.rounds(), twin.rounds()
		undo := f.do(s)
		twin.awaitRounds(twins + leastRounds)
		own, twins = s.rounds()-own, twin.rounds()-twins
		fmt.Printf("%s: in %.1f s the bystander did %d rounds, and its twin %d\n", f.name, time.Since(began).Seconds(), own, twins)
		if 2*own < twins {
			t.Errorf("%s: the bystander did %d rounds, and its twin %d", f.name, own, twins)
		}
		undo()
		s.WaitMasters(s.Masters...)
		s.WaitAlive()
	}
	s.awaitRounds(s.rounds() + 1)
}

// nuisance is a fault that a bystander should hardly notice.
type nuisance struct {
	name string
	do   func(*site) (undo func())
}

// blockLogs makes every process log a line that nobody takes. A chunkserver must stop and start, and
// a new client must be served. In the end the lines arrive.
func blockLogs(s *site) func() {
	all, restarted := slices.Concat(s.Masters, s.Chunkservers, []*cluster.Process{s.Mounts[0].Process}), s.Chunkservers[0]
	var unblock []func()
	for _, p := range all {
		unblock = append(unblock, p.BlockLog())
		p.Signal(syscall.SIGHUP)
	}
	restarted.Stop()
	restarted.Launch()
	s.WaitAlive()
	expect.NoError(s.t, s.Client().Close())
	return func() {
		for i, p := range all {
			unblock[i]()
			cluster.Until(s.t, cluster.StartLimit, "the log of "+p.Name+" resumes", func() error {
				if p != restarted && !strings.Contains(p.Output(), "received SIGHUP") {
					return errors.New("the line about SIGHUP is missing")
				}
				return nil
			})
		}
	}
}

// pauseLeaderOften pauses whichever master leads for a quarter of the time. Changes wait meanwhile.
func pauseLeaderOften(s *site) func() {
	for range 4 {
		p := s.Leader()
		p.Pause()
		time.Sleep(time.Second)
		p.Resume()
		time.Sleep(3 * time.Second)
	}
	return func() {}
}
