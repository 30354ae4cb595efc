package wal

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/internal/boottime"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/consensus"
	"github.com/distrifs/distrifs/proto"
)

// Group is this process's member of a Raft group. A new directory is a group of one.
type Group struct {
	opts    Options
	machine Machine
	node    *consensus.Node
	lock    io.Closer // of the folder
	speed   diskSpeed

	renumbering *consensus.Renumbering // a pointer, because Group must stay comparable

	// Guarded by appending.
	log      *segmentLog
	full     fullness
	admitted int64 // bytes for which admit has made room

	// Guarded by applying.
	appliedTerm uint64
	halted      bool // a record could not be applied

	// Guarded by files.
	newest checkpointInfo
	older  uint64 // index of the checkpoint before newest; 0: none

	// Channels of capacity one that are held as locks across disk calls.
	appending  chan struct{} // the appender has it unless it waits for work
	applying   chan struct{}
	files      chan struct{} // checkpoints and old segments
	memberFile chan struct{}
	incoming   chan struct{} // the file of a snapshot that is being received
	auditing   chan struct{}

	wake      chan struct{} // of one place: the appender has work
	applyDue  chan struct{} // likewise the applier
	kick      chan struct{} // of one place: enough was logged for a checkpoint
	commitDue chan struct{} // of one place: the member file's commit index is behind
	installed chan struct{} // of one place: the incoming snapshot is in use
	calls     chan func()   // to the applier
	requests  chan chan error

	founded  chan struct{} // closed: there is a member file
	appended chan struct{} // closed: the appender has ended
	drained  chan struct{} // closed: all that will be committed is applied
	hurry    chan struct{} // closed: Close has begun
	failed   chan struct{} // closed: status.Failure is set
	quit     chan struct{} // closed: all goroutines end
	running  sync.WaitGroup

	closing  sync.Once
	closeErr error // of the one close

	member      atomic.Pointer[memberState] // as on disk; nil: there is no file
	lead        atomic.Pointer[Leadership]  // the latest, which may have ended
	applied     atomic.Uint64               // index; set before the record is answered
	committed   atomic.Uint64               // like applied, but never that of a snapshot that is not installed yet
	busySince   atomic.Pointer[time.Time]   // nil unless the appender is waiting for the disk
	savingSince atomic.Pointer[time.Time]   // likewise for the member file
	deleted     atomic.Bool                 // the log's file has lost its name

	mu      sync.Mutex // protects the fields below
	status  Status     // less applied and what segmentLog knows
	refusal error      // why nothing more can be proposed
}

// checkpointInfo is what the checkpointer knows of the newest checkpoint.
type checkpointInfo struct {
	index  uint64
	length int64 // of its content, bytes
}

// Open locks the folder, recovers the Machine's state and begins to serve. The
// Machine must be as its Restore expects it, without any record applied.
//
// Errors are *proto.Error: InUse when another process has the folder, Damaged
// when what is in it is not what was written there, NewerFormat when a later
// version of the software wrote it; they name the file, the offset and what to
// do. Then nothing in the folder was changed. A former member gives a *Retired.
func Open(opts Options, m Machine) (*Group, error) {
	if err := opts.setDefaults(); err != nil {
		return nil, err
	}
	renumbering, err := LoadRenumbering(opts.FS, opts.Dir, opts.Renumber)
	if err != nil {
		return nil, err
	}
	if err := makeFolder(opts.FS, opts.Dir, disk.PrivateDir); err != nil {
		return nil, fmt.Errorf("open log: %w", err)
	}
	lock, err := lockDirectory(&opts)
	if err != nil {
		return nil, err
	}
	r := &recovery{opts: opts, machine: m}
	if err := r.run(); err != nil {
		return nil, errors.Join(err, lock.Close())
	}
	g := newGroup(r, lock)
	if err = g.bindRenumbering(renumbering); err == nil {
		g.node, err = consensus.New(g.nodeConfig(r))
	}
	if err == nil {
		err = g.storeRenumbering()
	}
	if err != nil {
		return nil, errors.Join(err, g.log.close(), lock.Close())
	}
	g.setRetention()
	g.sharePosition()
	g.noteSync(r.syncTime)
	g.nudge(r.replayed)
	g.appending <- struct{}{}
	g.running.Go(g.appendAll)
	g.running.Go(g.applyAll)
	g.running.Go(g.checkpointAll)
	g.running.Go(g.saveCommits)
	g.running.Go(g.tickAll)
	return g, nil
}

func newGroup(r *recovery, lock io.Closer) *Group {
	one := func() chan struct{} { return make(chan struct{}, 1) }
	g := &Group{
		opts: r.opts, machine: r.machine, lock: lock,
		log: r.log, newest: r.newest, older: r.older, appliedTerm: r.appliedTerm,
		appending: one(), applying: one(), files: one(), memberFile: one(), incoming: one(), auditing: one(),
		wake: one(), applyDue: one(), kick: one(), commitDue: one(), installed: one(),
		founded: one(), appended: one(), drained: one(), hurry: one(), failed: one(), quit: one(),
		calls: make(chan func()), requests: make(chan chan error),
		status: Status{LastIndex: r.last, Term: r.term, CheckpointIndex: r.newest.index, CheckpointSize: r.newest.length, LogBytes: r.replayed},
	}
	waiting := waitingFS{r.opts.FS, g}
	g.log.fsys, g.log.file = waiting, waitingFile{g.log.file, waiting}
	g.applied.Store(r.applied)
	if r.member != nil {
		g.member.Store(r.member)
		g.status.Term = r.member.term
		close(g.founded)
	}
	return g
}

func (g *Group) nodeConfig(r *recovery) consensus.Config {
	cfg := consensus.Config{
		Self: consensus.Founder, Membership: founderAlone, Term: r.term, Tail: consensus.NewTail(r.last, r.term), Alone: true,
		Applied: r.applied, Version: g.opts.Version, Now: boottime.Now, Logger: g.opts.Logger,
		WriteDue: g.wake, ApplyDue: g.applyDue, Renumbering: *g.renumbering,
	}
	if m := r.member; m != nil {
		cfg.Self, cfg.Membership, cfg.Term, cfg.Vote, cfg.Tail, cfg.Alone = m.Self, m.members, m.term, m.vote, r.recent, false
	}
	return cfg
}

// Node gives access to the group's members, and to the messages for and from them.
func (g *Group) Node() *consensus.Node { return g.node }

// tickAll drives Raft's timers. A group that has always had one member needs none.
func (g *Group) tickAll() {
	select {
	case <-g.founded:
	case <-g.quit:
		return
	}
	ticker := g.opts.Clock.NewTicker(consensus.TickEvery)
	defer ticker.Stop()
	for ticked, awake := time.Now(), time.Now(); ; ticked = time.Now() {
		select {
		case <-ticker.C:
			if time.Since(ticked) > minHang/2 { // the process has paused, which is not its disk's fault
				awake = time.Now()
			}
			g.node.Tick(g.fault(awake))
		case <-g.quit:
			return
		}
	}
}

// fault says why this member should not lead. The disk is judged only for the time since awake.
func (g *Group) fault(awake time.Time) string {
	if g.deleted.Load() {
		return deletedFault
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.status.Full != nil {
		return fullFault
	}
	for _, since := range []*time.Time{g.busySince.Load(), g.savingSince.Load()} {
		if since != nil && min(time.Since(*since), time.Since(awake)) > g.speed.hangAfter() {
			return "its disk does not respond"
		}
	}
	return ""
}

// Failed is closed when the group has failed for good: Status says why. The
// process should end then, and a new start find out what is really on disk.
func (g *Group) Failed() <-chan struct{} { return g.failed }

// Status says how the group is doing. It does not wait for the disk.
func (g *Group) Status() Status {
	g.mu.Lock()
	s := g.status
	g.mu.Unlock()
	s.AppliedIndex = g.applied.Load()
	s.FirstIndex, s.Segments = g.log.span()
	return s
}

// Checkpoint takes a checkpoint now, after the one that may be under way. It does
// nothing when nothing was applied since the newest. When ctx ends, the
// checkpoint goes on.
func (g *Group) Checkpoint(ctx context.Context) error {
	done := make(chan error, 1)
	select {
	case g.requests <- done:
	case <-g.quit:
		return errClosed
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

var errClosed = proto.E(proto.Unavailable, "propose", "", "the log is closed")

// Close answers what was proposed, takes a checkpoint, unless the group has
// failed, and unlocks the folder. The folder is unlocked even when it returns an
// error. Another Close waits for the first and returns the same.
func (g *Group) Close() error {
	g.closing.Do(func() { g.closeErr = g.close() })
	return g.closeErr
}

func (g *Group) close() error {
	g.refuseAll(errClosed)
	close(g.hurry)
	<-g.drained
	err := g.failure()
	if err == nil {
		err = g.Checkpoint(context.Background())
	}
	close(g.quit)
	g.running.Wait()
	return errors.Join(err, g.log.close(), g.lock.Close())
}

func (g *Group) failure() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.status.Failure
}

// fail ends the service for good. What is committed is still applied and answered.
func (g *Group) fail(err error) {
	g.mu.Lock()
	if g.status.Failure == nil {
		g.status.Failure = err
		close(g.failed)
	}
	g.mu.Unlock()
	g.refuseAll(err)
	syncx.Notify(g.wake)
}

// failLog is fail for an error of the disk.
func (g *Group) failLog(path string, cause error) {
	g.opts.Logger.Error("the log has failed", "file", path, "error", cause, "remedy", "check the disk and restart the master")
	g.fail(&proto.Error{Kind: proto.Unavailable, Op: "append to log", Subject: path,
		Detail: "the log accepts no writes after a failure; check the disk and restart the master", Err: cause})
}
