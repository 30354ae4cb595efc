//go:build linux

package setup

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/internal/syncx"
)

const (
	startLimit  = 90 * time.Second
	reportLimit = 15 * time.Second
	pollEvery   = 250 * time.Millisecond
)

func (s *server) isActive(ctx context.Context) bool {
	_, err := execute(ctx, "systemctl", "is-active", s.unit)
	return err == nil
}

// property returns what systemd knows of the service, or "".
func (s *server) property(ctx context.Context, name string) string {
	value, err := execute(ctx, "systemctl", "show", "--value", "--property="+name, s.unit)
	if err != nil {
		return ""
	}
	return value
}

// lastLogLine returns the service's last message of at least a syslog priority, or "".
func (s *server) lastLogLine(ctx context.Context, since time.Time, priority string) string {
	_, _ = execute(ctx, "journalctl", "--sync") // a host may have no journal
	log, err := execute(ctx, "journalctl", "--quiet", "--output=cat", "--priority="+priority, "--identifier="+s.unit,
		fmt.Sprintf("--since=@%d.%06d", since.Unix(), since.Nanosecond()/1000))
	if err != nil {
		return ""
	}
	return log[strings.LastIndex(log, "\n")+1:]
}

// awaitStartup waits for a service that is starting, as after an interrupted run. It is not active
// yet, but it may hold its ports.
func (s *server) awaitStartup(ctx context.Context) error {
	for deadline := time.Now().Add(startLimit); strings.HasPrefix(s.property(ctx, "SubState"), "start"); {
		if time.Now().After(deadline) {
			return fmt.Errorf("%s is still starting; wait for it, or see 'journalctl -u %s'", s.unit, printable.Word(s.unit))
		}
		if err := syncx.Sleep(ctx, pollEvery); err != nil {
			return err
		}
	}
	return nil
}

// addStart adds a step that starts a service, and waits until the cluster counts on it and it uses
// the given disks.
func (p *plan) addStart(s *server, disks ...string) {
	words := []string{"systemctl", "enable", "--now", s.unit}
	began := time.Now() // before the step that reloads the service
	p.add(printable.Words(words...), func(ctx context.Context) error {
		_, err := execute(ctx, words...)
		if err == nil {
			err = p.awaitServing(ctx, s)
		}
		if err == nil {
			return s.awaitDisks(ctx, disks, began)
		}
		if last := s.lastLogLine(ctx, began, "debug"); last != "" {
			return fmt.Errorf("%s is not serving, and its log ends with: %s", s.unit, last)
		}
		return err
	})
}

func (p *plan) awaitServing(ctx context.Context, s *server) error {
	for deadline := time.Now().Add(startLimit); ; {
		reply, err := p.preflight(ctx, false)
		if slices.Contains(reply.GetServing(), s.address) {
			p.masters = reply.Masters // others may be joining at the same time
			return nil
		}
		if !s.isActive(ctx) {
			return fmt.Errorf("%s has stopped", s.unit)
		}
		if time.Now().After(deadline) || syncx.Sleep(ctx, pollEvery) != nil {
			return cmp.Or(err, fmt.Errorf("the leader does not list %s after %v", s.address, startLimit))
		}
	}
}

// awaitDisks is needed because a chunkserver keeps serving when it refuses a disk or a reload.
func (s *server) awaitDisks(ctx context.Context, disks []string, since time.Time) error {
	deadline := time.Now().Add(diskLimit)
	for _, dir := range disks {
		for !s.uses(ctx, dir) {
			if last := s.lastLogLine(ctx, since, "err"); last != "" && !s.uses(ctx, dir) {
				return fmt.Errorf("%s does not use %s, and its last error is: %s", s.unit, dir, last)
			}
			if time.Now().After(deadline) || syncx.Sleep(ctx, pollEvery) != nil {
				return fmt.Errorf("%s does not use %s; 'distrifs health' says why", s.unit, dir)
			}
		}
	}
	return nil
}

// uses reports whether the service has a data directory's lock file open. Trying to take the lock
// would keep the service from it, and only an administrator may ask the leader.
func (s *server) uses(ctx context.Context, dir string) bool {
	links, _ := filepath.Glob("/proc/" + s.property(ctx, "MainPID") + "/fd/*") // the pattern is valid
	return slices.ContainsFunc(links, func(link string) bool {
		target, _ := os.Readlink(link) // it may have been closed
		return target == filepath.Join(dir, "lock")
	})
}
