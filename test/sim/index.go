package sim

import (
	"context"
	"errors"
	"log/slog"
	"time"
)

// indexAfter is short, so that chunks gain and lose index entries many times in a run.
const indexAfter = 2 * time.Second

// indexWatcher reads a chunkserver's log. The chunkserver survives a wrong index entry, but nothing
// in a simulation changes a footer externally, so one is a violation.
type indexWatcher struct {
	slog.Handler
	history *history
}

func (w indexWatcher) Enabled(ctx context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo || w.Handler.Enabled(ctx, level)
}

func (w indexWatcher) WithAttrs(attrs []slog.Attr) slog.Handler {
	return indexWatcher{w.Handler.WithAttrs(attrs), w.history}
}

func (w indexWatcher) Handle(ctx context.Context, r slog.Record) error {
	for a := range r.Attrs {
		switch {
		case a.Key == "from_index" && a.Value.Int64() > 0:
			w.history.count("chunkserver starts that used the index")
		case a.Key == "indexed_version":
			w.history.violate(errors.New(r.Message))
		}
	}
	return w.Handler.Handle(ctx, r)
}
