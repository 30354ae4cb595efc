package service

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"log/syslog"
	"sync"
	"time"
)

// JournalLogger returns the logger that newLogger makes for a stream to systemd's journal. Errors get
// their priority, by which 'distrifs setup' finds them. The journal removes the prefix.
func JournalLogger(stream io.Writer, newLogger func(io.Writer) *slog.Logger) *slog.Logger {
	return (&levelWriter{write: func(level slog.Level, line []byte) (int, error) {
		if level < slog.LevelError {
			return stream.Write(line)
		}
		_, err := fmt.Fprintf(stream, "<%d>%s", syslog.LOG_ERR, line)
		return len(line), err
	}}).logger(newLogger)
}

// levelWriter passes on each formatted record together with its level.
type levelWriter struct {
	write    func(slog.Level, []byte) (int, error)
	omitTime bool

	mu    sync.Mutex // held while one record is formatted and written
	level slog.Level // of that record
}

func (w *levelWriter) Write(line []byte) (int, error) { return w.write(w.level, line) }

func (w *levelWriter) logger(newLogger func(io.Writer) *slog.Logger) *slog.Logger {
	return slog.New(levelHandler{newLogger(w).Handler(), w})
}

type levelHandler struct {
	slog.Handler
	w *levelWriter
}

func (h levelHandler) Handle(ctx context.Context, r slog.Record) error {
	if h.w.omitTime {
		r.Time = time.Time{}
	}
	h.w.mu.Lock()
	defer h.w.mu.Unlock()
	h.w.level = r.Level
	return h.Handler.Handle(ctx, r)
}

func (h levelHandler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return levelHandler{h.Handler.WithAttrs(attrs), h.w}
}

func (h levelHandler) WithGroup(name string) slog.Handler {
	return levelHandler{h.Handler.WithGroup(name), h.w}
}
