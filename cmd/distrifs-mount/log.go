package main

import (
	"fmt"
	"log/slog"
	"os"
	runtimedebug "runtime/debug"

	"github.com/distrifs/distrifs/cmd/internal/cli"
	"github.com/distrifs/distrifs/cmd/internal/service"
	"github.com/distrifs/distrifs/internal/logqueue"
	"github.com/distrifs/distrifs/internal/ownmount"
)

// openLog returns the log, which stays open until the process ends, and a function to call with
// the process's result. A background process has no standard error, so it logs that result.
func (s *settings) openLog(debug, background bool, mountpoint string) (log *slog.Logger, finish func(error), err error) {
	if debug {
		s.logging.SetLevel(slog.LevelDebug)
	}
	out, flush := os.Stderr, logqueue.Flush
	if *s.logFile != "" && !ownmount.Contains(*s.logFile) { // see stderrForNext
		if out, err = cli.OpenLog(*s.logFile); err != nil {
			return nil, nil, fmt.Errorf("log file: %w", err)
		}
		_ = runtimedebug.SetCrashOutput(out, runtimedebug.CrashOptions{}) // standard error may lead nowhere
	}
	s.logOutput = out
	log = s.logging.DaemonLogger(out) // also keeps SIGHUP from ending the process
	if background && *s.logFile == "" {
		log, flush = service.SyslogLogger("", "distrifs-mount", s.logging.LoggerTo)
		log = log.With("mount", mountpoint)
	}
	return log, func(result error) {
		if background && result != nil {
			log.Error("mount process failed", "error", cli.OneLine(result.Error()))
		}
		flush()
	}, nil
}

// stderrForNext returns the standard error of the mount's next process. That cannot open a log file
// which the mount covers, so it gets the open one.
func (s *settings) stderrForNext() *os.File {
	if ownmount.Contains(*s.logFile) {
		return s.logOutput
	}
	return os.Stderr
}
