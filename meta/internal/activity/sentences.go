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
	"unicode"

	"github.com/distrifs/distrifs/proto"
)

// sentences has the details of common log lines. {key} is the value of an attribute, and {self} this
// master. A line that is not here, or lacks an attribute, is described by all its attributes. Either
// way its cause is appended.
var sentences = map[string]string{
	"background work is paused": "{what}",

	"recovered":                   "master {self} has loaded its state from {dir}",
	"master is ready":             "{self} is the leader",
	"this master no longer leads": "{self} has stepped down",
	"handing over the leadership": "master {self} steps down",
	"safe mode is over":           "chunkservers have confirmed {confirmed} of {chunks} chunks, after {after}",
	"backup taken":                "master {self} has written {file}",
	"feature level raised":        "the cluster went from level {from} to {to}",
	"policy applied to a tree":    "{path} is done, and {denied} files and directories were denied",
	"session ended":               "{client} has lost session {session}",
	"chunks repaired":             "'distrifs status' shows how many are left",

	"cannot reach another master; retrying": "{self} gets no answer from {master}",
	"a master has caught up and now votes":  "{master} is one of {voters} voters",
	"a master has been removed":             "{master} has left, and {voters} voters remain",

	"chunkserver registered":           "{node} holds {chunks} chunks",
	"chunkserver registration refused": "{address} may not join",
	"chunkserver is dead":              "{node} has been silent for {silent}",
	"chunkserver is unreachable":       "{node} sends heartbeats, but other chunkservers cannot exchange data with it",
	"chunkserver is trusted again":     "{node} gets new chunks",
	"corrupt replica reported":         "{by} read wrong bytes of chunk {chunk} from {node}",

	"replicas differ":                  "in chunk {chunk}, {difference}",
	"differing replicas were resolved": "chunk {chunk} has the bytes that {node} had",

	"audit: refused": "{who} was refused {what}",
	"audit: action":  "{who} asked to {what}",
}

var (
	// causes are the attributes that end a sentence.
	causes = []string{"why", "reason", "error", "remedy"}
	// routine lines belong to normal running, or repeat another event.
	routine = []string{"session opened", "checkpoint taken", "the masters have a leader", "policy set", "operator request"}
	// headlines replace the messages that mean little outside the log.
	headlines = map[string]string{"audit: refused": "access refused", "audit: action": actionDone, "recovered": "master started"}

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

func (r recorder) Handle(_ context.Context, record slog.Record) error {
	attrs := slices.AppendSeq(slices.Clone(r.attrs), record.Attrs)
	if record.Level < slog.LevelWarn && isRoutine(record.Message, attrs) {
		return nil
	}
	v := event{at: record.Time, level: "info", message: cmp.Or(headlines[record.Message], record.Message)}
	if record.Level >= slog.LevelError {
		v.level = "error"
	} else if record.Level >= slog.LevelWarn {
		v.level = "warning"
	}
	r.events.mu.Lock()
	l := line{attrs, r.events.node}
	r.events.mu.Unlock()
	v.detail = l.sentence(record.Message)
	r.events.add(v)
	return nil
}

// isRoutine reports whether an informational line is no event. An audited request is recorded by
// Events.Action instead.
func isRoutine(message string, attrs []slog.Attr) bool {
	return slices.Contains(routine, message) || slices.ContainsFunc(attrs, func(a slog.Attr) bool {
		return a.Key == "chunk" || a.Key == "request" || a.Key == "why" && a.Value.String() == "goodbye"
	})
}

// line is the attributes of a log line.
type line struct {
	attrs []slog.Attr
	node  func(proto.NodeID) string // nil: chunkservers have only numbers
}

func (l line) sentence(message string) string {
	template := sentences[message]
	if message == "audit: action" && l.text("identity") != "" {
		template = "{who} has joined as {identity}, with the role {role}"
	}
	complete := template != ""
	text := placeholder.ReplaceAllStringFunc(template, func(key string) string {
		value := l.text(key[1 : len(key)-1])
		complete = complete && value != ""
		return value
	})
	if !complete {
		text = l.list()
	} else if to := l.text("to"); to != "" && !strings.Contains(template, "{to}") {
		text += " for " + to
	}
	for _, key := range causes {
		if cause := l.text(key); cause != "" {
			text += ": " + cause
		}
	}
	return text
}

// list names the subjects of a line. One about no chunkserver, chunk or client is about this master.
func (l line) list() string {
	var parts []string
	if l.text("node")+l.text("chunk")+l.text("session")+l.text("master") == "" {
		parts = append(parts, "on master "+self)
	}
	for _, a := range l.attrs {
		switch value := l.text(a.Key); {
		case slices.Contains(causes, a.Key), value == "", a.Key == "address" && l.text("node") != "":
		case a.Key == "node":
			parts = append(parts, "chunkserver "+value)
		case a.Key == "dir", a.Key == "file", a.Key == "path":
			parts = append(parts, value)
		default:
			parts = append(parts, strings.ReplaceAll(a.Key, "_", " ")+" "+value)
		}
	}
	return strings.Join(parts, ", ")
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
	text := printable(value.String())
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
		return printable(l.node(proto.NodeID(id)))
	}
	return "#" + text
}

// printable escapes control characters and replaces invalid bytes.
func printable(text string) string {
	var b strings.Builder
	for _, r := range text {
		if unicode.IsControl(r) {
			b.WriteString(strings.Trim(strconv.QuoteRune(r), "'"))
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}
