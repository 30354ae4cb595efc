package cli

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"syscall"

	"github.com/coreos/go-systemd/v22/journal"
	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/cmd/internal/service"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/ownmount"
)

// DaemonLogger returns the logger of a long-running process, which writes to out. From then on
// neither a closed terminal nor a closed log pipe ends the process, and SIGHUP reopens out, standard
// output and standard error where they are regular files, under the names they have now. All three
// get a queue, so that nothing which writes through logqueue.To waits for them.
func (l *Logging) DaemonLogger(out *os.File) *slog.Logger {
	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	format, paths := l.LoggerTo, map[*os.File]string{}
	if toJournal, _ := journal.StderrIsJournalStream(); toJournal && out == os.Stderr {
		format = func(w io.Writer) *slog.Logger { return service.JournalLogger(w, l.LoggerTo) }
	}
	for _, f := range []*os.File{out, os.Stderr, os.Stdout} {
		logqueue.Divert(f, format)
		if path, ok := regularFilePath(f); ok {
			paths[f] = path
		}
	}
	log := format(logqueue.To(out))
	go func() {
		for range hangups {
			for f, path := range paths {
				if err := reopen(f, path); err != nil {
					log.Error("cannot reopen the log; keeping the old file", "error", err)
				}
			}
			log.Info("received SIGHUP; log reopened")
		}
	}()
	return log
}

// regularFilePath finds the absolute name of f, unless it is no regular file or has no name.
func regularFilePath(f *os.File) (path string, ok bool) {
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return "", false
	}
	path, err = os.Readlink(fmt.Sprintf("/proc/self/fd/%d", f.Fd()))
	return path, err == nil && !ownmount.Contains(path) && isAt(path, info)
}

func isAt(path string, info os.FileInfo) bool {
	there, err := os.Lstat(path)
	return err == nil && os.SameFile(there, info)
}

// reopen points the descriptor of f at path. That is atomic, so concurrent writers lose no line,
// and it takes the runtime's own output, such as a panic, along.
func reopen(f *os.File, path string) error {
	if err := ownmount.Check("open", path); err != nil {
		return err
	}
	info, err := f.Stat()
	if err != nil || isAt(path, info) {
		return err
	}
	fresh, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND|unix.O_NOFOLLOW, info.Mode().Perm())
	if err != nil {
		return err
	}
	defer fresh.Close()
	flags := unix.O_CLOEXEC
	if int(f.Fd()) <= unix.Stderr {
		flags = 0
	}
	return os.NewSyscallError("dup3", unix.Dup3(int(fresh.Fd()), int(f.Fd()), flags))
}
