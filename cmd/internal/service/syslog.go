package service

import (
	"io"
	"log/slog"
	"log/syslog"

	"github.com/distrifs/distrifs/internal/logqueue"
)

// SyslogLogger returns the logger that newLogger makes, with each record sent at its level's priority
// and under tag. It sends to a datagram socket, or if socket is empty to the system's, which systemd's
// journal also serves. The socket need not exist yet. Call flush before the process ends.
func SyslogLogger(socket, tag string, newLogger logqueue.Format) (log *slog.Logger, flush func()) {
	format := func(w io.Writer) *slog.Logger {
		return (&levelWriter{omitTime: true, write: func(level slog.Level, line []byte) (int, error) { // syslog adds the time
			_, err := w.Write(append([]byte{byte(level)}, line...))
			return len(line), err
		}}).logger(newLogger)
	}
	queue := logqueue.New(&syslogSender{socket: socket, tag: tag}, 0, format)
	return format(queue), queue.Flush
}

// syslogSender sends lines whose first byte is their level.
type syslogSender struct {
	socket, tag string
	w           *syslog.Writer // reconnects by itself once it exists
}

func (s *syslogSender) Write(line []byte) (_ int, err error) {
	if s.w == nil {
		network := ""
		if s.socket != "" {
			network = "unixgram"
		}
		if s.w, err = syslog.Dial(network, s.socket, syslog.LOG_DAEMON, s.tag); err != nil {
			return 0, err
		}
	}
	send := s.w.Debug
	switch level := slog.Level(int8(line[0])); {
	case level >= slog.LevelError:
		send = s.w.Err
	case level >= slog.LevelWarn:
		send = s.w.Warning
	case level >= slog.LevelInfo:
		send = s.w.Info
	}
	return len(line), send(string(line[1:]))
}
