package activity

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
)

var (
	// causes are the attributes that end a sentence.
	causes = []string{"why", "reason", "error", "remedy"}

	placeholder = regexp.MustCompile(`\{\w+\}`)
)

// Logger returns a logger that writes to log and to e, whatever the level of log.
func (e *Events) Logger(log *slog.Logger) *slog.Logger {
	return slog.New(slog.NewMultiHandler(log.Handler(), recorder{events: e}))
}

// recorder turns log lines into events.
type recorder struct {
	events *Events
	attrs  []slog.Attr
}

func (recorder) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (r recorder) WithGroup(string) slog.Handler                  { return r }

func (r recorder) WithAttrs(attrs []slog.Attr) slog.Handler {
	return recorder{r.events, slices.Concat(r.attrs, attrs)}
}

func (r recorder) Handle(ctx context.Context, record slog.Record) error {
	attrs := slices.AppendSeq(slices.Clone(r.attrs), record.Attrs)
	wording := event.WordingOf(ctx)
	aboutChunk := slices.ContainsFunc(attrs, func(a slog.Attr) bool { return a.Key == "chunk" })
	if wording.Routine || aboutChunk && record.Level < slog.LevelWarn {
		return nil
	}
	v := entry{at: record.Time, level: "info", message: cmp.Or(wording.Headline, record.Message), recurring: wording.Recurring}
	v.hasPaths = slices.ContainsFunc(attrs, func(a slog.Attr) bool {
		return a.Key == "path" || a.Key == "client" || a.Key == "what" && wording.Headline == event.Refused && !strings.HasPrefix(a.Value.String(), "/distrifs.")
	})
	for _, a := range attrs {
		if chunk, ok := a.Value.Any().(proto.ChunkID); ok && a.Key == "chunk" {
			v.chunk = uint64(chunk)
		} else if inode, ok := a.Value.Any().(uint64); ok && a.Key == "inode" {
			v.inode = inode
		}
	}
	if record.Level >= slog.LevelError {
		v.level = "error"
	} else if record.Level >= slog.LevelWarn {
		v.level = "warning"
	}
	r.events.mu.Lock()
	l := line{attrs, r.events.node}
	r.events.mu.Unlock()
	v.detail = l.sentence(wording.Sentence)
	r.events.add(v)
	return nil
}

// line is the attributes of a log line.
type line struct {
	attrs []slog.Attr
	node  func(proto.NodeID) string // nil: chunkservers have only numbers
}

// sentence fills in a template and appends the causes. A line that has no template, or lacks one of
// its attributes, gets one that names its subjects.
func (l line) sentence(template string) string {
	complete := template != ""
	text := placeholder.ReplaceAllStringFunc(template, func(key string) string {
		value := l.text(key[1 : len(key)-1])
		complete = complete && value != ""
		return value
	})
	if !complete {
		text = l.report()
	}
	for _, key := range causes {
		if cause := l.text(key); cause != "" {
			text += ": " + cause
		}
	}
	return text
}

// subjects are the attributes that say what a line is about, each with the word before its value.
// The others are only in the log.
var subjects = [][2]string{
	{"path", ""}, {"inode", "inode "}, {"chunk", "chunk "}, {"node", "chunkserver "}, {"session", "session "},
	{"client", "the client "}, {"master", "master "}, {"file", ""}, {"dir", ""},
}

func (l line) report() string {
	var parts []string
	for _, subject := range subjects {
		if value := l.text(subject[0]); value != "" {
			parts = append(parts, subject[1]+value)
		}
	}
	text := "master " + self + " reports this"
	if len(parts) > 0 {
		text += " for " + english.OxfordWordSeries(parts, "and")
	}
	return text
}

// text returns the value of an attribute for people, or "" if there is none.
func (l line) text(key string) string {
	if key == "self" {
		return self
	}
	i := slices.IndexFunc(l.attrs, func(a slog.Attr) bool { return a.Key == key })
	if i < 0 {
		return ""
	}
	value := l.attrs[i].Value.Resolve()
	text := printable.Escape(value.String())
	switch {
	case value.Kind() == slog.KindDuration:
		return value.Duration().Round(time.Millisecond).String()
	case key == "what" && strings.HasPrefix(text, "/distrifs."):
		return "the call " + strings.TrimPrefix(text, "/distrifs.")
	case key == "what" && l.text("why") != "":
		return "permission to " + text
	case key != "node":
		return text
	case l.text("address") != "":
		return fmt.Sprintf("#%s (%s)", text, l.text("address"))
	}
	if id, err := strconv.ParseUint(text, 10, 32); err == nil && l.node != nil {
		return printable.Escape(l.node(proto.NodeID(id)))
	}
	return "#" + text
}
