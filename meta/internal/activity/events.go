package activity

import (
	"context"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxEvents = 200
	maxDetail = 400 // bytes
	// A line that repeats within mergeWithin is merged with the earlier one, so that a flood does
	// not push out its own cause.
	mergeWithin = time.Minute
)

// Events keeps the notable lines of a master's log. The zero value is ready.
type Events struct {
	mu   sync.Mutex
	list []event // the oldest first
}

type event struct {
	at                            time.Time
	level, message, topic, detail string
	count                         uint64
	ordered                       bool // an operator's order, whose place among the others matters
}

// Logger returns a logger that writes to log and to e, whatever the level of log.
func (e *Events) Logger(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(log.Handler(), recorder{events: e}))
}

// List returns the events, the newest first.
func (e *Events) List() (list []*pb.Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, v := range slices.Backward(e.list) {
		list = append(list, &pb.Event{UnixMs: v.at.UnixMilli(), Level: v.level, Message: v.message, Detail: v.detail, Count: v.count})
	}
	return list
}

func (e *Events) add(v event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for i, old := range slices.Backward(e.list) {
		if v.ordered || v.at.Sub(old.at) > mergeWithin {
			break
		}
		if old.message == v.message && old.topic == v.topic {
			v.count += old.count
			e.list = slices.Delete(e.list, i, i+1)
			break
		}
	}
	e.list = append(e.list[max(0, len(e.list)+1-maxEvents):], v)
}

type recorder struct {
	events *Events
	attrs  []slog.Attr
}

func (recorder) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (r recorder) WithGroup(string) slog.Handler                  { return r }

func (r recorder) WithAttrs(attrs []slog.Attr) slog.Handler {
	return recorder{r.events, slices.Concat(r.attrs, attrs)}
}

func (r recorder) Handle(_ context.Context, record slog.Record) error {
	attrs := slices.AppendSeq(slices.Clone(r.attrs), record.Attrs)
	if record.Level < slog.LevelWarn && isRoutine(record.Message, attrs) {
		return nil
	}
	v := event{at: record.Time, level: "info", message: record.Message, count: 1}
	if record.Level >= slog.LevelError {
		v.level = "error"
	} else if record.Level >= slog.LevelWarn {
		v.level = "warning"
	}
	var parts []string
	for _, a := range attrs {
		value := a.Value.Resolve().String()
		if quoted := strconv.Quote(value); len(quoted) != len(value)+2 || strings.Contains(value, " ") {
			value = quoted
		}
		parts = append(parts, a.Key+"="+value)
		v.ordered = v.ordered || a.Key == "move"
		if slices.Contains([]string{"node", "address", "master", "leader", "session", "what", "identity"}, a.Key) {
			v.topic += " " + value
		}
	}
	detail := strings.Join(parts, " ")
	v.detail = strings.ToValidUTF8(strings.Clone(detail[:min(len(detail), maxDetail)]), "")
	r.events.add(v)
	return nil
}

// isRoutine reports whether an informational line belongs to the normal running of a cluster.
func isRoutine(message string, attrs []slog.Attr) bool {
	return message == "session opened" || message == "checkpoint taken" || slices.ContainsFunc(attrs, func(a slog.Attr) bool {
		return a.Key == "chunk" || a.Key == "why" && a.Value.String() == "goodbye"
	})
}
