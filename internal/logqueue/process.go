package logqueue

import (
	"io"
	"log"
	"os"
	"os/signal"
	"sync"
	"syscall"

	"google.golang.org/grpc/grpclog"
)

// pipeBatch is PIPE_BUF: the writes of processes that share a pipe do not mix up to this size.
const pipeBatch = 4096

var diverted sync.Map // from *os.File to *Queue

// Divert gives f a queue for the rest of this process's life, which To then returns. A program calls
// it when it begins to run unattended, and not concurrently. Descriptors of the same file share a
// queue, which keeps their lines in order. From then on a closed pipe does not end the process.
func Divert(f *os.File, format Format) {
	signal.Notify(make(chan os.Signal, 1), syscall.SIGPIPE) // Ignore would pass on to children
	queue := any(New(f, pipeBatch, format))
	if info, err := f.Stat(); err == nil {
		for other, shared := range diverted.Range {
			if otherInfo, err := other.(*os.File).Stat(); err == nil && os.SameFile(info, otherInfo) {
				queue = shared
			}
		}
	}
	diverted.LoadOrStore(f, queue)
}

// To returns the queue of f, or f itself if it has none: a command that a user waits for drops nothing.
func To(f *os.File) io.Writer {
	if queue, ok := diverted.Load(f); ok {
		return queue.(*Queue)
	}
	return f
}

// Stderr writes to To(os.Stderr).
var Stderr io.Writer = stderr{}

type stderr struct{}

func (stderr) Write(line []byte) (int, error) { return To(os.Stderr).Write(line) }

// CaptureLibraries sends what libraries print to Stderr. It must come before any use of gRPC.
func CaptureLibraries() {
	log.SetOutput(Stderr)
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") == "" { // else somebody is debugging gRPC
		grpclog.SetLoggerV2(grpclog.NewLoggerV2(io.Discard, io.Discard, Stderr))
	}
}

// Flush flushes the queues of all diverted files at once.
func Flush() {
	var all sync.WaitGroup
	for _, queue := range diverted.Range {
		all.Go(queue.(*Queue).Flush)
	}
	all.Wait()
}

// Exit is os.Exit after Flush.
func Exit(status int) {
	Flush()
	os.Exit(status)
}
