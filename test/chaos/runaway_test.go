package chaos

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/test/cluster"
)

const (
	runawayUID = 65534
	refusedAll = "refused everything"
	// runawayLocks is more than a mount grants by itself. A refusal would take a minute of round trips.
	runawayLocks = 4096
)

func init() { cluster.Register("runaway", growEverything) }

// runAway has another user of the bystander's mount take all that it gets, and keep it. The masters
// refuse so heavy a user before they are full, so the bystander may still create files.
func runAway(s *site) func() {
	dir := s.public + "/runaway"
	job := s.Job("runaway", dir)
	cluster.Until(s.t, healLimit, "the runaway user is refused", func() error {
		if s.rounds(); job.Done() {
			s.t.Fatalf("the runaway user has failed: %s", job.Output())
		}
		if out := job.Output(); !strings.Contains(out, refusedAll) {
			return fmt.Errorf("so far: %s", out)
		}
		return nil
	})
	s.awaitRounds(s.rounds() + 20)
	return func() {
		fmt.Print(job.Output())
		job.Kill()
		s.Command("/", "rm", "-r", dir).Must()
	}
}

// grow repeats a step until it fails, which it must do with one of the errors.
func grow(what string, step func(i int) error, refusals ...error) error {
	for i, began := 0, time.Now(); ; i++ {
		err := step(i)
		if i > 0 && slices.ContainsFunc(refusals, func(refusal error) bool { return errors.Is(err, refusal) }) {
			fmt.Printf("  %d %s in %.1f s, then: %v\n", i, what, time.Since(began).Seconds(), errors.Unwrap(err))
			return nil
		} else if err != nil {
			return fmt.Errorf("after %d %s: %w", i, what, err)
		}
	}
}

// growEverything takes many locks, then attributes, names and handles until each is refused, and waits.
func growEverything(args []string) error {
	if err := errors.Join(become(runawayUID), os.Mkdir(args[0], 0o755), os.Chdir(args[0]), os.Mkdir("names", 0o755)); err != nil {
		return err
	}
	var fd int // never closed
	create := func(name string) (err error) {
		fd, err = unix.Open(name, unix.O_CREAT|unix.O_RDWR, 0o644)
		return os.NewSyscallError("open", err)
	}
	if err := create("locked"); err != nil {
		return err
	}
	for at := range int64(runawayLocks) {
		if err := unix.FcntlFlock(uintptr(fd), unix.F_SETLK, &unix.Flock_t{Type: unix.F_WRLCK, Start: 2 * at, Len: 1}); err != nil {
			return os.NewSyscallError("fcntl", err)
		}
	}
	buffer := make([]byte, 60_000)
	attribute := func(i int) error {
		if i%15 == 0 {
			if err := create(fmt.Sprint("attributes-", i)); err != nil {
				return err
			}
		}
		return os.NewSyscallError("fsetxattr", unix.Fsetxattr(fd, fmt.Sprint("user.", i), buffer, 0))
	}
	name := func(i int) error {
		for k := 0; i == 0 && k < 5; k++ { // makes room, which names alone would take minutes to fill
			if err := unix.Removexattr("attributes-0", fmt.Sprint("user.", k)); err != nil {
				return err
			}
		}
		return os.WriteFile(fmt.Sprintf("names/%0200d", i), nil, 0o644)
	}
	handle := func(i int) error {
		if i%64 > 0 {
			_, err := unix.Open("locked", unix.O_RDONLY, 0)
			return os.NewSyscallError("open", err)
		}
		dir, err := unix.Open("names", unix.O_RDONLY, 0)
		if err == nil {
			_, err = unix.Getdents(dir, buffer[:4096])
		}
		return os.NewSyscallError("list", err)
	}
	err := errors.Join(grow("attributes", attribute, syscall.ENOSPC), grow("names", name, syscall.ENOSPC),
		grow("handles", handle, syscall.EMFILE, syscall.ENFILE))
	if err == nil {
		fmt.Println(" ", refusedAll)
		time.Sleep(time.Hour)
	}
	return err
}
