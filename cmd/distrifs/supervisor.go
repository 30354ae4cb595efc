//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"syscall"
	"time"
)

// How long the supervisor is patient.
const (
	startLimit  = 2 * time.Minute  // for a part to come up; a master may have a long log to read
	stopGrace   = 30 * time.Second // for a process to end by itself; a mount may have data to flush
	killGrace   = 10 * time.Second // for a killed process to be gone
	logInterval = 10 * time.Second // between looks at the size of the logs

	// For the group to say whether a master that has exited is still a member.
	startupVerdict = 15 * time.Second
	restartVerdict = time.Second
)

// supervisor runs the processes of one cluster. One goroutine owns all of it.
type supervisor struct {
	dir      string
	file     *clusterFile // what cluster.json says
	restart  bool         // start again what dies
	log      *slog.Logger
	children []*child // in starting order
	answers  answers  // does a part that was started do its work?

	exits   chan exit   // from the goroutines that wait for the children
	due     chan *child // from the timers: start it again
	removed chan *child // from the timers: the group has removed this master
}

// answers is nil when all processes of the role, at these addresses, do their work.
type answers func(ctx context.Context, role string, addresses []string) error

func newSupervisor(dir string, file *clusterFile, children []*child, answers answers, restart bool, log *slog.Logger) *supervisor {
	return &supervisor{
		dir: dir, file: file, restart: restart, log: log, children: children, answers: answers,
		exits: make(chan exit), due: make(chan *child), removed: make(chan *child),
	}
}

// run brings the cluster up, announces it, and keeps it up until the context
// ends. It returns when nothing runs any more.
func (s *supervisor) run(ctx context.Context, announce func()) error {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	err := s.bringUp(ctx)
	if err == nil {
		announce()
		s.keepUp(ctx, hangups)
	}
	return errors.Join(err, s.takeDown())
}

// bringUp starts the children in order, each when the ones before it answer. A
// child that ends meanwhile fails the start: its message tells more than a retry.
func (s *supervisor) bringUp(ctx context.Context) error {
	for _, role := range []string{roleMaster, roleChunkserver, roleMount} {
		if len(s.role(role)) == 0 {
			continue
		}
		if err := s.startAll(ctx, role); err != nil {
			return err
		}
		if err := s.await(ctx, role, s.answers); err != nil {
			return err
		}
		if role == roleMaster {
			for i := range s.file.Masters {
				s.file.Masters[i].Joining = false
			}
		}
	}
	return s.writeFile()
}

// startAll starts the children of a role. In a secure cluster, those that lack credentials get them
// first, from the masters that could start.
func (s *supervisor) startAll(ctx context.Context, role string) error {
	local, waiting := s.local(), []*child(nil)
	for _, c := range s.role(role) {
		if len(local.lacking(c)) > 0 {
			waiting = append(waiting, c)
		} else if err := s.start(c); err != nil {
			return err
		}
	}
	if local.secure() {
		wanted := []identity{local.admin()}
		for _, c := range s.role(role) {
			wanted = append(wanted, local.identityOf(c.Role, c.Index))
		}
		enroll := func(ctx context.Context, _ string, _ []string) error { return local.enrollAll(ctx, wanted) }
		if err := s.await(ctx, role, enroll); err != nil {
			return err
		}
	}
	for _, c := range waiting {
		if err := s.start(c); err != nil {
			return err
		}
	}
	return nil
}

// local returns a copy that other goroutines may use.
func (s *supervisor) local() localCluster {
	return localCluster{s.dir, &clusterFile{Settings: s.file.Settings, Masters: slices.Clone(s.file.Masters)}}
}

// await repeats the probe until it succeeds, a child ends, or patience does.
func (s *supervisor) await(parent context.Context, role string, answers answers) error {
	started := s.role(role)
	addresses := make([]string, len(started))
	for i, c := range started {
		addresses[i] = c.Address
	}
	probe := func(ctx context.Context) error { return answers(ctx, role, addresses) }
	ctx, cancel := context.WithTimeoutCause(parent, startLimit, context.DeadlineExceeded)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- poll(ctx, probe) }()
	select {
	case e := <-s.exits:
		cancel()
		<-result // nobody asks any more
		s.noteExit(e)
		if s.removalCheck(e.child, startupVerdict)(parent) {
			s.retire(e.child)
			return s.await(parent, role, answers)
		}
		return newStartError(e.child, e.ending)
	case err := <-result:
		switch {
		case err == nil || isFinal(err):
			return err
		case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
			return newStartError(started[0], fmt.Sprintf("not ready after %v: %v", startLimit, err))
		default:
			return context.Cause(ctx)
		}
	}
}

// poll retries until success or a refusal; it returns the last error when the context ends.
func poll(ctx context.Context, probe func(context.Context) error) error {
	for {
		err := probe(ctx)
		if err == nil || isFinal(err) {
			return err
		}
		select {
		case <-time.After(pollInterval):
		case <-ctx.Done():
			return err
		}
	}
}

// keepUp starts again whatever dies, until the context ends.
func (s *supervisor) keepUp(ctx context.Context, hangups <-chan os.Signal) {
	logs := time.NewTicker(logInterval)
	defer logs.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-s.exits:
			s.noteExit(e)
			s.revive(ctx, e.child)
		case c := <-s.due:
			s.log.Info("restarting", "process", c.String())
			if err := s.start(c); err != nil {
				s.log.Error("cannot start", "process", c.String(), "error", err)
				s.revive(ctx, c)
			}
		case c := <-s.removed:
			s.retire(c)
		case <-hangups:
			s.forwardHangup()
		case <-logs.C:
			for _, c := range s.children {
				if err := rotate(c.Log); err != nil {
					s.log.Warn("cannot rotate a log", "file", c.Log, "error", err)
				}
			}
		}
	}
}

// forwardHangup has the children reopen their logs.
func (s *supervisor) forwardHangup() {
	for _, c := range s.children {
		if !c.running() {
			continue
		}
		if err := c.signal(syscall.SIGHUP); err != nil && !errors.Is(err, os.ErrProcessDone) {
			s.log.Warn("cannot forward SIGHUP", "process", c.String(), "error", err)
		}
	}
}

// revive has a dead child started again after its delay. A mount that ended
// without an error was unmounted by someone, who does not want it back.
func (s *supervisor) revive(ctx context.Context, c *child) {
	if !s.restart {
		return
	}
	if c.Role == roleMount && c.clean {
		s.log.Info("filesystem was unmounted; not remounting", "mountpoint", c.Address)
		return
	}
	wasRemoved := s.removalCheck(c, restartVerdict)
	local := s.local()
	time.AfterFunc(c.nextDelay(), func() {
		next := s.due
		if wasRemoved(ctx) {
			next = s.removed
		} else if err := local.enrollAll(ctx, local.lacking(c)); err != nil && ctx.Err() == nil {
			s.log.Error("cannot create credentials", "role", c.Role, "index", c.Index, "error", err)
		}
		select {
		case next <- c:
		case <-ctx.Done():
		}
	})
}

// removalCheck returns a function, for any goroutine, that tells whether a child has exited because
// the group removed it. The exit status is not enough: SIGTERM also gives 0, and a removed master
// that is started again fails like any other.
func (s *supervisor) removalCheck(c *child, limit time.Duration) func(context.Context) bool {
	m, address, others := s.file.master(c.process), c.Address, s.file.otherMasters(c.Address)
	possible := m != nil && others != "" && !c.killed && (c.clean || !m.Joining)
	local := s.local()
	return func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(local.login(ctx), limit)
		defer cancel()
		return possible && isRemoved(ctx, others, address)
	}
}

// retire forgets a removed master. Its directory stays until the cluster is purged.
func (s *supervisor) retire(c *child) {
	s.log.Info("removed from the group; not restarting", "process", c.String(), "address", c.Address)
	s.children = slices.DeleteFunc(s.children, func(other *child) bool { return other == c })
	s.file.Masters = slices.DeleteFunc(s.file.Masters, func(m localMaster) bool { return m.Index == c.Index })
	if err := s.writeFile(); err != nil {
		s.log.Error("cannot write cluster.json", "error", err)
	}
}

// takeDown ends everything: the mount, which flushes, then the chunkservers, then
// the master. cluster.json then says that nothing runs.
func (s *supervisor) takeDown() error {
	var errs []error
	for _, role := range []string{roleMount, roleChunkserver, roleMaster} {
		errs = append(errs, s.end(s.role(role)))
	}
	for _, c := range s.role(roleMount) {
		errs = append(errs, detachLeftover(c.Address))
	}
	s.file.Supervisor = nil
	errs = append(errs, s.writeFile())
	return errors.Join(errs...)
}

// end stops children side by side, and kills those that take too long.
func (s *supervisor) end(children []*child) error {
	var errs []error
	for _, step := range []struct {
		signal syscall.Signal
		limit  time.Duration
	}{{syscall.SIGTERM, stopGrace}, {syscall.SIGKILL, killGrace}} {
		for _, c := range children {
			if !c.running() {
				continue
			}
			if step.signal == syscall.SIGKILL {
				errs = append(errs, fmt.Errorf("%s did not stop within %v and was killed; see %s", c, stopGrace, c.Log))
			}
			if err := c.signal(step.signal); err != nil && !errors.Is(err, os.ErrProcessDone) {
				errs = append(errs, fmt.Errorf("stop %s: %w", c, err))
			}
		}
		if s.awaitEnd(children, step.limit) {
			break
		}
	}
	return errors.Join(errs...)
}

// awaitEnd takes exits until none of the children runs, or the limit is over.
func (s *supervisor) awaitEnd(children []*child, limit time.Duration) bool {
	deadline := time.After(limit)
	for anyRuns(children) {
		select {
		case e := <-s.exits:
			s.noteExit(e)
		case <-deadline:
			return false
		}
	}
	return true
}

func anyRuns(children []*child) bool {
	for _, c := range children {
		if c.running() {
			return true
		}
	}
	return false
}

func (s *supervisor) start(c *child) (err error) {
	if lacking := s.local().lacking(c); len(lacking) > 0 {
		return fmt.Errorf("%s has no credentials in %s", c, lacking[0].dir)
	}
	var join []string
	if m := s.file.master(c.process); m != nil {
		if join, err = s.file.joinArgs(s.dir, m); err != nil {
			return err
		}
	}
	if c.servesHTTP {
		if c.HTTP, err = s.file.assignHTTP(c.process); err != nil {
			return err
		}
	}
	if err := c.start(s.exits, join...); err != nil {
		return err
	}
	s.log.Info("started", "process", c.String(), "pid", c.Pid, "address", c.Address)
	return s.writeFile()
}

func (s *supervisor) noteExit(e exit) {
	level := slog.LevelWarn
	if e.clean {
		level = slog.LevelInfo
	}
	s.log.Log(context.Background(), level, "exited", "process", e.child.String(), "pid", e.child.Pid, "how", e.ending)
	e.child.ended(e)
	if err := s.writeFile(); err != nil {
		s.log.Error("cannot write cluster.json", "error", err)
	}
}

// writeFile brings cluster.json up to date with the children.
func (s *supervisor) writeFile() error {
	s.file.Processes = nil
	for _, c := range s.children {
		if c.running() {
			s.file.Processes = append(s.file.Processes, c.process)
		}
	}
	return s.file.write(s.dir)
}

func (s *supervisor) role(role string) []*child {
	var found []*child
	for _, c := range s.children {
		if c.Role == role {
			found = append(found, c)
		}
	}
	return found
}

// startError says why a cluster did not come up.
type startError struct {
	What   string   // which process
	Reason string   // how it ended, or what it did not do
	Log    string   // the file
	Tail   []string // the last lines of it
}

func newStartError(c *child, reason string) *startError {
	return &startError{What: c.String(), Reason: reason, Log: c.Log, Tail: c.logTail(10)}
}

func (e *startError) Error() string {
	reason := e.Reason
	if len(e.Tail) > 0 {
		reason += ": " + e.Tail[len(e.Tail)-1]
	}
	return fmt.Sprintf("%s failed to start: %s (log: %s)", e.What, reason, e.Log)
}
