package keeper

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/activity"
	"github.com/distrifs/distrifs/internal/backoff"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
)

// Started returns the role for which this package has started the process, or "".
func Started() Role { return Role(os.Getenv(roleVariable)) }

// Worker is the side of a process that this package has started. Its methods are called in the order
// of this file.
type Worker struct {
	*Mount
	role       Role
	status     *os.File // nil once it has reported
	generation uint64
	handled    uint64 // header.asked
	retiring   atomic.Bool
}

// ErrServed is what a Spare gets if it is not needed.
var ErrServed = errors.New("another worker serves the mount")

// Join takes the process's descriptors. Even if it fails, the result can Report.
func Join() (*Worker, error) {
	w := &Worker{role: Started()}
	os.Unsetenv(roleVariable)
	for fd := regionFD; fd < depositFD || fd == depositFD && w.role == First; fd++ {
		syscall.CloseOnExec(fd)
	}
	_ = unix.Dup3(stderrFD, unix.Stderr, 0) // both are open
	_ = unix.Close(stderrFD)
	w.status = os.NewFile(statusFD, "status")
	var err error
	w.Mount, err = Adopt([]*os.File{os.NewFile(regionFD, "shared memory"), os.NewFile(vaultFD, "vault")})
	return w, err
}

// Starting returns a context that also ends when the starter no longer waits for this process.
func Starting(ctx context.Context) context.Context {
	ctx, cancel := context.WithCancel(ctx)
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, giveUp)
	go func() {
		<-signals
		cancel()
	}()
	return ctx
}

// Kernel describes the mount to a worker that is not the first.
func (w *Worker) Kernel() (succession.Kernel, error) { return succession.KernelCell(w.store()).Load() }

// Contact returns what the previous worker has learned so far. It fails if that worker is too old
// to be replaced by this one.
func (w *Worker) Contact() (succession.Contact, error) {
	session, err := succession.SessionCell(w.store()).Load()
	return session.Contact, cmp.Or(err, session.CheckRelease())
}

// TakeOver returns the store when this worker may serve, and its predecessor's handover unless that
// has crashed. A Replacement calls prove first, which fails if it could not serve.
func (w *Worker) TakeOver(ctx context.Context, prove func() error) (store *succession.Store, from *succession.Handover, err error) {
	w.generation, err = w.claim()
	switch {
	case w.role == Spare && (err != nil || !w.halted(w.generation-1)):
		return nil, nil, ErrServed
	case err != nil:
		return nil, nil, err
	case w.role == Replacement && !w.halted(w.generation-1):
		if err = prove(); err == nil {
			err = w.displace(ctx, w.generation-1)
		}
		if err != nil {
			return nil, nil, err
		}
	}
	_, p := w.current()
	switch p {
	case ended:
		return nil, nil, ErrEnded
	case handedOver:
		handover, err := succession.LoadHandover(w.store())
		if err != nil {
			return nil, nil, err
		}
		from = &handover
	}
	if err := succession.Prepare(w.store(), from, zero); err != nil {
		return nil, nil, err
	}
	w.handled = w.asked.Load()
	w.paused.Store(0)
	w.enter(w.generation, p) // if it fails before Begin, the next one finds the same
	return succession.Open(w.store(), w.generation), from, nil
}

// zero frees shared memory, which then reads as zeros.
func zero(memory []byte) {
	if unix.Madvise(memory, unix.MADV_REMOVE) != nil {
		clear(memory)
	}
}

// Deposit gives the keeper a hold on the FUSE device of a new mount.
func (w *Worker) Deposit(device int) error {
	defer unix.Close(depositFD)
	if err := unix.Sendmsg(depositFD, []byte{0}, unix.UnixRights(device), nil, unix.MSG_NOSIGNAL); err != nil {
		return fmt.Errorf("pass the FUSE device to the keeper: %w", err)
	}
	return nil
}

// Device returns a new descriptor of the FUSE device.
func (w *Worker) Device() (int, error) {
	control := make([]byte, unix.CmsgSpace(4))
	_, n, _, _, err := unix.Recvmsg(int(w.vault.Fd()), make([]byte, 1), control, unix.MSG_PEEK|unix.MSG_DONTWAIT|unix.MSG_CMSG_CLOEXEC)
	if err != nil {
		return -1, fmt.Errorf("take the FUSE device from the keeper: %w", err)
	}
	if messages, _ := unix.ParseSocketControlMessage(control[:n]); len(messages) == 1 {
		if fds, _ := unix.ParseUnixRights(&messages[0]); len(fds) == 1 {
			return fds[0], nil
		}
	}
	return -1, errors.New("the keeper has no FUSE device")
}

// Begin precedes the first request that the worker serves, after which the handover is out of date.
func (w *Worker) Begin() {
	w.enter(w.generation, serving)
	_ = unix.Madvise(succession.HandoverMemory(w.store()), unix.MADV_REMOVE) // only frees memory
}

// Warn leaves a problem that has not kept the first worker from mounting; see Mount.Warning.
func (w *Worker) Warn(problem error) { w.say(problem) }

// Report tells the starter that the process serves, or why it will not. Only the first call counts.
func (w *Worker) Report(err error) (reported bool) {
	if w.status == nil {
		return false
	}
	line := readyLine
	if err != nil && !errors.Is(err, ErrServed) {
		line = strings.ReplaceAll(err.Error(), "\n", "; ")
	}
	_, _ = fmt.Fprintf(w.status, "%s%d%s%s\n", kindMark, proto.KindOf(err), statusMark, line) // the starter may be the predecessor, which is gone
	w.status.Close()
	w.status = nil
	return true
}

// HandOver prepares a handover and passes it to commit, after which the worker must not act.
type HandOver func(ctx context.Context, commit func(*succession.Handover) error) error

// Serve answers requests for a handover. It returns true after one, and the process must then exit at
// once. It returns false when the worker is to unmount, or ctx has ended.
func (w *Worker) Serve(ctx context.Context, handOver HandOver) (replaced bool) {
	defer context.AfterFunc(ctx, w.ring)()
	for {
		seen := w.bell.Load()
		if ctx.Err() != nil || w.stop.Load() != 0 {
			return false
		}
		if w.retiring.Swap(false) && w.tryHandOver(ctx, handOver, true) == nil {
			return true
		}
		request := w.asked.Load()
		if request == w.handled {
			w.awaitRing(seen)
			continue
		}
		w.handled = request
		err := w.tryHandOver(ctx, handOver, false)
		if err == nil {
			return true
		}
		w.say(err)
		w.refused.Store(request)
	}
}

// Retire makes Serve try to hand over to whichever worker a keeper starts next. Any goroutine may
// call it.
func (w *Worker) Retire() {
	w.retiring.Store(true)
	w.ring()
}

var errWithdrawn = errors.New("the restart was cancelled")

func (w *Worker) tryHandOver(ctx context.Context, handOver HandOver, unasked bool) error {
	wanted := func() bool {
		_, claimed := w.holder(w.generation + 1)
		return (claimed || unasked) && w.stop.Load() == 0
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for ctx.Err() == nil && wanted() {
			time.Sleep(haltPoll)
		}
		cancel()
	}()
	return handOver(ctx, func(h *succession.Handover) error {
		if err := succession.StoreHandover(w.store(), h); err != nil {
			return err
		}
		if !wanted() {
			return errWithdrawn
		}
		w.enter(w.generation, handedOver)
		return nil
	})
}

// End records that the mount is gone, with the error of its last flush.
func (w *Worker) End(result error) {
	w.say(result)
	w.enter(w.generation, ended)
}

// AwaitStop returns when Stop has been called or ctx has ended.
func (w *Worker) AwaitStop(ctx context.Context) {
	defer context.AfterFunc(ctx, w.ring)()
	for seen := w.bell.Load(); ctx.Err() == nil && w.stop.Load() == 0; seen = w.bell.Load() {
		w.awaitRing(seen)
	}
}

// KeeperPID returns the process that called Start or its stand-in, or 0.
func (m *Mount) KeeperPID() int {
	pid, _ := m.holder(keeperByte)
	return pid
}

// awaitKeeperExit returns when no process holds the keeper's lock.
func (w *Worker) awaitKeeperExit() {
	_, _ = w.fcntl(unix.F_SETLKW, unix.F_RDLCK, keeperByte)
	w.unlock(keeperByte)
}

// Rekeep starts a new keeper whenever the present one is killed. It never returns.
func (w *Worker) Rekeep(cmd Command) {
	for failures := 0; ; time.Sleep(respawnBackoff.Delay(failures)) {
		w.awaitKeeperExit()
		if err := w.launch(context.Background(), cmd, "/proc/self/exe", Keeper); err == nil {
			failures = 0
			cmd.Log.Error("the mount's keeper has died; another has taken its place", "keeper", w.KeeperPID())
		} else if failures++; failures == 1 {
			cmd.Log.Error("the mount's keeper has died, and no other will start; retrying", "error", err)
		}
	}
}

// Keep makes a process in the role Keeper the keeper.
func (w *Worker) Keep() error {
	_, err := w.fcntl(unix.F_SETLKW, unix.F_WRLCK, keeperByte)
	return err
}

const (
	// followPoll is how soon a worker follows its keeper into a stop while it keeps getting work.
	followPoll = 25 * time.Millisecond
	// restPoll is what that grows to while it gets none. It looks again before it takes any.
	restPoll = time.Second
)

// Follow makes the worker share its keeper's fate, for a caller that takes them for one process: it is
// killed and stopped with it. It never returns.
func (w *Worker) Follow() {
	go func() {
		w.awaitKeeperExit()
		_ = unix.Kill(os.Getpid(), unix.SIGKILL)
	}()
	keeper := w.KeeperPID()
	go dieWithParent(keeper)
	check := w.stopper(keeper)
	for check(); ; {
		time.Sleep(followPoll)
		busy := make(chan struct{})
		activity.BeforeNext(func() {
			check()
			close(busy)
		})
		for delay, resting := 4*followPoll, true; resting; delay = min(4*delay, restPoll) {
			check()
			select {
			case <-busy:
				resting = false
			case <-time.After(delay):
			}
		}
	}
}

// dieWithParent has the kernel kill this process when the keeper dies, which works even while it is
// stopped. The keeper may become its parent only later. It never returns.
func dieWithParent(keeper int) {
	runtime.LockOSThread() // the parent-death signal belongs to the thread
	delays := backoff.Policy{Min: followPoll, Max: restPoll}.Start()
	for os.Getppid() != keeper || unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0) != nil {
		time.Sleep(delays.Next())
	}
	select {}
}

// stopper returns a function that stops this process if the keeper is stopped.
func (w *Worker) stopper(keeper int) func() {
	var one sync.Mutex // a second stop could come after paused was cleared
	var stat [128]byte // the state follows the process ID and a short name
	// Unlike the file of the process, that of its first thread does not add up all threads.
	fd, _ := unix.Open(fmt.Sprintf("/proc/%d/task/%[1]d/stat", keeper), unix.O_RDONLY|unix.O_CLOEXEC, 0)
	return func() {
		one.Lock()
		defer one.Unlock()
		n, err := unix.Pread(fd, stat[:], 0)
		if err == nil && bytes.HasPrefix(stat[bytes.LastIndexByte(stat[:n], ')')+1:n], []byte(" T")) {
			runtime.LockOSThread()
			defer runtime.UnlockOSThread()
			w.paused.Store(1)
			_ = unix.Tgkill(os.Getpid(), unix.Gettid(), unix.SIGSTOP)
			w.paused.Store(0)
		}
	}
}
