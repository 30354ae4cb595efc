package cli

import (
	"runtime"

	"golang.org/x/sys/unix"
)

// DivertSignals keeps SIGHUP, SIGINT and SIGTERM from the calling goroutine's thread until that
// goroutine calls restore. A thread that waits for a mount would not handle them before the reply.
func DivertSignals() (restore func()) {
	runtime.LockOSThread()
	var blocked, before unix.Sigset_t
	blocked.Val[0] = 1<<(unix.SIGHUP-1) | 1<<(unix.SIGINT-1) | 1<<(unix.SIGTERM-1)
	_ = unix.PthreadSigmask(unix.SIG_BLOCK, &blocked, &before) // fails only for bad arguments
	return func() {
		_ = unix.PthreadSigmask(unix.SIG_SETMASK, &before, nil)
		runtime.UnlockOSThread()
	}
}
