package service

import (
	"fmt"
	"io"
	"log/slog"
	"log/syslog"
	"time"
)

const (
	syslogQueue = 1024 // messages
	// syslogFlush bounds the wait for a stuck syslog daemon at exit.
	syslogFlush = 2 * time.Second
)

// Syslog sends a log to the system's log socket, which systemd's journal also serves. A goroutine
// does the sending, because the syslog daemon may be stuck or may itself wait for this mount.
type Syslog struct {
	queue   chan syslogMessage
	dropped int // guarded by the logger's mutex
}

type syslogMessage struct {
	level   slog.Level
	text    string
	flushed chan struct{} // set instead of text by Flush
}

// NewSyslog logs under tag to a datagram socket, or to the system's if socket is empty. The socket
// need not exist yet. A Syslog lasts as long as the process.
func NewSyslog(socket, tag string) *Syslog {
	s := &Syslog{queue: make(chan syslogMessage, syslogQueue)}
	go s.send(socket, tag)
	return s
}

// Logger returns the logger that newLogger makes, with each record sent at its level's priority.
// Call it once.
func (s *Syslog) Logger(newLogger func(io.Writer) *slog.Logger) *slog.Logger {
	return (&levelWriter{write: s.write, omitTime: true}).logger(newLogger) // syslog adds the time
}

// Flush waits, for a limited time, until the messages so far have been sent.
func (s *Syslog) Flush() {
	flushed, timeout := make(chan struct{}), time.After(syslogFlush)
	select {
	case s.queue <- syslogMessage{flushed: flushed}:
	case <-timeout:
		return
	}
	select {
	case <-flushed:
	case <-timeout:
	}
}

// send discards messages while there is no syslog daemon: there is nowhere else to report that.
func (s *Syslog) send(socket, tag string) {
	network := ""
	if socket != "" {
		network = "unixgram"
	}
	var w *syslog.Writer // reconnects by itself once it exists
	for m := range s.queue {
		if w == nil {
			w, _ = syslog.Dial(network, socket, syslog.LOG_DAEMON, tag)
		}
		switch {
		case m.flushed != nil:
			close(m.flushed)
		case w == nil:
		case m.level >= slog.LevelError:
			_ = w.Err(m.text)
		case m.level >= slog.LevelWarn:
			_ = w.Warning(m.text)
		case m.level >= slog.LevelInfo:
			_ = w.Info(m.text)
		default:
			_ = w.Debug(m.text)
		}
	}
}

func (s *Syslog) write(level slog.Level, line []byte) (int, error) {
	if s.dropped > 0 && s.offer(slog.LevelWarn, fmt.Sprintf("dropped %d messages: syslog is too slow", s.dropped)) {
		s.dropped = 0
	}
	if !s.offer(level, string(line)) {
		s.dropped++
	}
	return len(line), nil
}

func (s *Syslog) offer(level slog.Level, text string) bool {
	select {
	case s.queue <- syslogMessage{level: level, text: text}:
		return true
	default:
		return false
	}
}
