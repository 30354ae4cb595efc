package logpaths

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"

	"github.com/distrifs/distrifs/proto"
)

// Resolver returns the path of an inode, or "".
type Resolver func(proto.InodeID) string

type handler struct {
	slog.Handler
	resolve *atomic.Pointer[Resolver]
}

// Wrap returns a logger that adds the attribute "path" from level Info up, once it has a resolver.
func Wrap(log *slog.Logger) *slog.Logger {
	return slog.New(handler{log.Handler(), new(atomic.Pointer[Resolver])})
}

// SetResolver has no effect on a logger that does not come from Wrap.
func SetResolver(log *slog.Logger, resolve Resolver) {
	if h, ok := log.Handler().(handler); ok {
		h.resolve.Store(&resolve)
	}
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs), h.resolve}
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.resolve}
}

func (h handler) Handle(ctx context.Context, record slog.Record) error {
	if resolve := h.resolve.Load(); resolve != nil && record.Level >= slog.LevelInfo {
		if path := (*resolve)(inodeOf(record)); path != "" {
			record = record.Clone()
			record.AddAttrs(slog.String("path", path))
		}
	}
	return h.Handler.Handle(ctx, record)
}

// inodeOf returns the attribute "inode", or else the first inode that an error names, or 0.
func inodeOf(record slog.Record) proto.InodeID {
	var cause error
	for attr := range record.Attrs {
		switch value := attr.Value.Any().(type) {
		case proto.InodeID:
			if attr.Key == "inode" {
				return value
			}
		case uint64:
			if attr.Key == "inode" {
				return proto.InodeID(value)
			}
		case error:
			cause = value
		}
	}
	for e, ok := errors.AsType[*proto.Error](cause); ok; e, ok = errors.AsType[*proto.Error](e.Err) {
		if e.Ref.Inode != 0 {
			return e.Ref.Inode
		}
	}
	return 0
}
