//go:build linux

package supervisor

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/distrifs/distrifs/cmd/distrifs/internal/clusterdir"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/localauth"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/logfile"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/mountpoint"
	"github.com/distrifs/distrifs/cmd/distrifs/internal/proc"
	"github.com/distrifs/distrifs/internal/syncx"
)

// The supervisor's time limits.
const (
	startLimit  = 2 * time.Minute  // for a role to become ready; a master may replay a long log
	StopGrace   = 30 * time.Second // for an exit after SIGTERM; a mount may have data to flush
	logInterval = 10 * time.Second // between checks of the logs' sizes

	// For the group to say whether a master that has exited is still a member.
	startupRemovalLimit = 15 * time.Second
	restartRemovalLimit = time.Second
)

// Supervisor runs the processes of one cluster. One goroutine owns all of it.
type Supervisor struct {
	dir      string
	file     *clusterdir.File // the contents of cluster.json
	restart  bool             // restart children that exit
	log      *slog.Logger
	children []*Child // in starting order
	ready    Readiness

	exits   chan exit   // from the goroutines that wait for the children
	due     chan *Child // from the timers: restart this child
	removed chan *Child // from the timers: the group has removed this master
}

// Readiness returns nil when the processes of a role serve at all the addresses.
type Readiness func(ctx context.Context, role string, addresses []string) error

// New returns a supervisor for children, given in starting order. It owns file and the children
// while Run runs.
func New(dir string, file *clusterdir.File, children []*Child, ready Readiness, restart bool, log *slog.Logger) *Supervisor {
	return &Supervisor{
		dir: dir, file: file, restart: restart, log: log, children: children, ready: ready,
		exits: make(chan exit), due: make(chan *Child), removed: make(chan *Child),
	}
}

// Run starts the cluster, calls announce once it is ready, and supervises it until ctx ends. It
// returns after all children have exited.
func (s *Supervisor) Run(ctx context.Context, announce func()) error {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	defer signal.Stop(hangups)
	err := s.startCluster(ctx)
	if err == nil {
		announce()
		s.loop(ctx, hangups)
	}
	return errors.Join(err, s.stopCluster())
}

// startCluster starts each role once the previous one is ready. A child that exits meanwhile fails
// the start, because its error message is more useful than a retry.
func (s *Supervisor) startCluster(ctx context.Context) error {
	for _, role := range []string{proc.RoleMaster, proc.RoleChunkserver, proc.RoleMount} {
		if len(s.role(role)) == 0 {
			continue
		}
		if err := s.startAll(ctx, role); err != nil {
			return err
		}
		if err := s.await(ctx, role, s.ready); err != nil {
			return err
		}
		if role == proc.RoleMaster {
			for i := range s.file.Masters {
				s.file.Masters[i].Joining = false
			}
		}
	}
	return s.writeFile()
}

// startAll starts the children of a role. In a secure cluster, those that lack credentials get them
// first, from the masters that could start.
func (s *Supervisor) startAll(ctx context.Context, role string) error {
	local, waiting := s.local(), []*Child(nil)
	for _, c := range s.role(role) {
		if len(local.Lacking(c.Role, c.Index)) > 0 {
			waiting = append(waiting, c)
		} else if err := s.start(c); err != nil {
			return err
		}
	}
	if local.Secure() {
		wanted := []localauth.Identity{local.Admin()}
		for _, c := range s.role(role) {
			wanted = append(wanted, local.IdentityOf(c.Role, c.Index))
		}
		enroll := func(ctx context.Context, _ string, _ []string) error { return local.EnrollAll(ctx, wanted) }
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
func (s *Supervisor) local() localauth.Cluster {
	return localauth.New(s.dir, &clusterdir.File{Settings: s.file.Settings, Masters: slices.Clone(s.file.Masters)})
}

// await polls until the role is ready, a child exits, or startLimit has passed.
func (s *Supervisor) await(parent context.Context, role string, ready Readiness) error {
	started := s.role(role)
	addresses := make([]string, len(started))
	for i, c := range started {
		addresses[i] = c.Address
	}
	probe := func(ctx context.Context) error { return ready(ctx, role, addresses) }
	ctx, cancel := context.WithTimeoutCause(parent, startLimit, context.DeadlineExceeded)
	defer cancel()
	result := make(chan error, 1)
	go func() { result <- poll(ctx, probe) }()
	select {
	case e := <-s.exits:
		cancel()
		<-result // the probe must not run concurrently with the next one
		s.noteExit(e)
		if s.removalCheck(e.child, startupRemovalLimit)(parent) {
			s.retire(e.child)
			return s.await(parent, role, ready)
		}
		return newStartError(e.child, e.ending)
	case err := <-result:
		switch {
		case err == nil || localauth.IsFinal(err):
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
		if err == nil || localauth.IsFinal(err) {
			return err
		}
		if syncx.Sleep(ctx, proc.PollInterval) != nil {
			return err
		}
	}
}

// loop restarts children that exit and rotates their logs until ctx ends.
func (s *Supervisor) loop(ctx context.Context, hangups <-chan os.Signal) {
	logs := time.NewTicker(logInterval)
	defer logs.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case e := <-s.exits:
			s.noteExit(e)
			s.scheduleRestart(ctx, e.child)
		case c := <-s.due:
			s.log.Info("restarting", "process", c.String())
			if err := s.start(c); err != nil {
				s.log.Error("cannot start", "process", c.String(), "error", err)
				s.scheduleRestart(ctx, c)
			}
		case c := <-s.removed:
			s.retire(c)
		case <-hangups:
			s.forwardHangup()
		case <-logs.C:
			for _, c := range s.children {
				if err := logfile.Rotate(c.Log); err != nil {
					s.log.Warn("cannot rotate a log", "file", c.Log, "error", err)
				}
			}
		}
	}
}

// forwardHangup makes the children reopen their logs.
func (s *Supervisor) forwardHangup() {
	for _, c := range s.children {
		if !c.running() {
			continue
		}
		if err := c.Signal(syscall.SIGHUP); err != nil && !errors.Is(err, os.ErrProcessDone) {
			s.log.Warn("cannot forward SIGHUP", "process", c.String(), "error", err)
		}
	}
}

// scheduleRestart restarts an exited child after its backoff. A mount that exited cleanly was
// unmounted on purpose, and is not restarted.
func (s *Supervisor) scheduleRestart(ctx context.Context, c *Child) {
	if !s.restart {
		return
	}
	if c.Role == proc.RoleMount && c.clean {
		s.log.Info("filesystem was unmounted; not remounting", "mountpoint", c.Address)
		return
	}
	wasRemoved := s.removalCheck(c, restartRemovalLimit)
	local := s.local()
	time.AfterFunc(c.nextDelay(), func() {
		next := s.due
		if wasRemoved(ctx) {
			next = s.removed
		} else if err := local.EnrollAll(ctx, local.Lacking(c.Role, c.Index)); err != nil && ctx.Err() == nil {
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
func (s *Supervisor) removalCheck(c *Child, limit time.Duration) func(context.Context) bool {
	m, address, others := s.file.Master(c.Process), c.Address, s.file.OtherMasters(c.Address)
	possible := m != nil && others != "" && !c.killed && (c.clean || !m.Joining)
	local := s.local()
	return func(ctx context.Context) bool {
		ctx, cancel := context.WithTimeout(local.Login(ctx), limit)
		defer cancel()
		return possible && isRemoved(ctx, others, address)
	}
}

// retire forgets a removed master. Its directory stays until the cluster is purged.
func (s *Supervisor) retire(c *Child) {
	s.log.Info("removed from the group; not restarting", "process", c.String(), "address", c.Address)
	s.children = slices.DeleteFunc(s.children, func(other *Child) bool { return other == c })
	s.file.Masters = slices.DeleteFunc(s.file.Masters, func(m clusterdir.Master) bool { return m.Index == c.Index })
	if err := s.writeFile(); err != nil {
		s.log.Error("cannot write cluster.json", "error", err)
	}
}

// stopCluster stops the mount, which flushes, then the chunkservers, then the masters, and records
// that in cluster.json.
func (s *Supervisor) stopCluster() error {
	var errs []error
	mounted := slices.DeleteFunc(s.role(proc.RoleMount), func(c *Child) bool { return !c.running() })
	for _, role := range []string{proc.RoleMount, proc.RoleChunkserver, proc.RoleMaster} {
		errs = append(errs, s.stop(s.role(role)))
	}
	for _, c := range mounted {
		if !c.clean && !c.killed { // it may have given up data
			errs = append(errs, fmt.Errorf("%s (log: %s)", strings.Join(c.logTail(1), ""), c.Log))
		}
	}
	for _, c := range s.role(proc.RoleMount) {
		errs = append(errs, mountpoint.DetachStale(c.Address))
	}
	s.file.Supervisor = nil
	if err := errors.Join(errs...); err != nil {
		s.file.StopError = err.Error()
	}
	errs = append(errs, s.writeFile())
	return errors.Join(errs...)
}

// stop sends SIGTERM to all the children at once, and SIGKILL to those that outlast StopGrace.
func (s *Supervisor) stop(children []*Child) error {
	var errs []error
	for _, step := range []struct {
		signal syscall.Signal
		limit  time.Duration
	}{{syscall.SIGTERM, StopGrace}, {syscall.SIGKILL, proc.KillGrace}} {
		for _, c := range children {
			if !c.running() {
				continue
			}
			if step.signal == syscall.SIGKILL {
				errs = append(errs, fmt.Errorf("%s did not stop within %v and was killed; see %s", c, StopGrace, c.Log))
			}
			if err := c.Signal(step.signal); err != nil && !errors.Is(err, os.ErrProcessDone) {
				errs = append(errs, fmt.Errorf("stop %s: %w", c, err))
			}
		}
		if s.awaitExits(children, step.limit) {
			break
		}
	}
	return errors.Join(errs...)
}

// awaitExits reports whether all the children have exited within limit.
func (s *Supervisor) awaitExits(children []*Child, limit time.Duration) bool {
	deadline := time.After(limit)
	for anyRunning(children) {
		select {
		case e := <-s.exits:
			s.noteExit(e)
		case <-deadline:
			return false
		}
	}
	return true
}

func anyRunning(children []*Child) bool {
	for _, c := range children {
		if c.running() {
			return true
		}
	}
	return false
}

func (s *Supervisor) start(c *Child) (err error) {
	if lacking := s.local().Lacking(c.Role, c.Index); len(lacking) > 0 {
		return fmt.Errorf("%s has no credentials in %s", c, lacking[0].Dir)
	}
	var join []string
	if m := s.file.Master(c.Process); m != nil {
		if join, err = s.file.JoinArgs(s.dir, m); err != nil {
			return err
		}
	}
	if c.ServesHTTP {
		if c.HTTP, err = s.file.AssignHTTP(c.Process); err != nil {
			return err
		}
	}
	if err := c.start(s.exits, join...); err != nil {
		return err
	}
	s.log.Info("started", "process", c.String(), "pid", c.Pid, "address", c.Address)
	return s.writeFile()
}

func (s *Supervisor) noteExit(e exit) {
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
func (s *Supervisor) writeFile() error {
	s.file.Processes = nil
	for _, c := range s.children {
		if c.running() {
			s.file.Processes = append(s.file.Processes, c.Process)
		}
	}
	return s.file.Write(s.dir)
}

func (s *Supervisor) role(role string) []*Child {
	var found []*Child
	for _, c := range s.children {
		if c.Role == role {
			found = append(found, c)
		}
	}
	return found
}

// StartError says why a cluster did not come up.
type StartError struct {
	What   string   // which process
	Reason string   // its exit status, or why it is not ready
	Log    string   // path of its log
	Tail   []string // the last lines of its log
}

func newStartError(c *Child, reason string) *StartError {
	return &StartError{What: c.String(), Reason: reason, Log: c.Log, Tail: c.logTail(10)}
}

func (e *StartError) Error() string {
	reason := e.Reason
	if len(e.Tail) > 0 {
		reason += ": " + e.Tail[len(e.Tail)-1]
	}
	return fmt.Sprintf("%s failed to start: %s (log: %s)", e.What, reason, e.Log)
}
