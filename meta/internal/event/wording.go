package event

import (
	"context"
	"log/slog"

	"golang.org/x/time/rate"
)

// The headlines of an operator's action, and of a refusal.
const (
	ActionDone = "operator action"
	Refused    = "access refused"
)

// The headlines of events whose path may be a user's.
const (
	ShortFiles = "snapshot has short files"
	PolicyDone = "policy applied to a tree"
)

// Wording says how a log line reads as an event.
type Wording struct {
	// Routine marks a line that is no event.
	Routine bool
	// Recurring marks an event of routine work, which must not push other events out.
	Recurring bool
	// Headline replaces a message that means little outside the log.
	Headline string
	// Sentence has {key} for the value of an attribute, and {self} for this master. The attributes
	// that give a cause are appended to it. A path in the filesystem has the key "path", and a client's
	// name the key "client". Either keeps the sentence off an open web page.
	Sentence string
}

type contextKey struct{}

// WordingOf returns the wording of the line that a slog.Handler was given with ctx. It is zero for
// a line that this package did not log.
func WordingOf(ctx context.Context) Wording {
	w, _ := ctx.Value(contextKey{}).(Wording)
	return w
}

func (w Wording) in(ctx context.Context) context.Context {
	return context.WithValue(ctx, contextKey{}, w)
}

// Says returns the context for a log line whose event reads as a Wording.Sentence.
func Says(sentence string) context.Context {
	return Wording{Sentence: sentence}.in(context.Background())
}

// Recurs is Says for an event that routine work causes again and again.
func Recurs(sentence string) context.Context {
	return Wording{Sentence: sentence, Recurring: true}.in(context.Background())
}

var routine = Wording{Routine: true}.in(context.Background())

// None returns the context for a log line that makes no event.
func None() context.Context { return routine }

// Rationed is Says while a limiter allows it. Further lines are logged, but make no event.
func Rationed(limit *rate.Limiter, sentence string) context.Context {
	if !limit.Allow() {
		return routine
	}
	return Says(sentence)
}

// Routine logs an informational line that belongs to normal running, or repeats another event.
func Routine(log *slog.Logger, message string, attrs ...any) {
	log.InfoContext(routine, message, attrs...)
}

// Audit returns a handler for an auth.Audit, which logs refusals as warnings and actions as
// information. It passes them to next with their wording.
func Audit(next slog.Handler) slog.Handler { return auditHandler{next} }

type auditHandler struct{ slog.Handler }

func (h auditHandler) Handle(ctx context.Context, record slog.Record) error {
	if record.Level >= slog.LevelWarn {
		return h.Handler.Handle(Wording{Headline: Refused, Sentence: "{who} was refused {what}"}.in(ctx), record)
	}
	w := Wording{Headline: ActionDone, Sentence: "{who} asked to {what}"}
	for attr := range record.Attrs {
		switch attr.Key {
		case "identity":
			w.Sentence = "{who} has joined as {identity}, with the role {role}"
		case "request": // the row of the RPC words its event
			w.Routine = true
		}
	}
	return h.Handler.Handle(w.in(ctx), record)
}
