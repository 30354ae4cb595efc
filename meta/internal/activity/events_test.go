package activity

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

func newEvents(address string) (*Events, *slog.Logger) {
	e := &Events{}
	e.NameSelf(func() string { return address })
	e.NameNodes(func(id proto.NodeID) string { return fmt.Sprintf("#%d (n%[1]d:1)", id) })
	return e, e.Logger(slog.New(slog.DiscardHandler))
}

func wantEvents(t *testing.T, e *Events, want ...string) {
	t.Helper()
	var got []string
	for _, v := range slices.Backward(e.List()) {
		got = append(got, fmt.Sprintf("%d %s %s: %s", v.Count, v.Level, v.Message, v.Detail))
	}
	if !slices.Equal(got, want) {
		t.Errorf("events:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

func TestEventsAreSentences(t *testing.T) {
	e, log := newEvents("m1:1")
	log.Debug("noise")
	log.Info("session opened", "session", 1)
	log.Info("session ended", "session", 1, "why", "goodbye")
	log.Info("shared chunk cloned", "chunk", 7)
	log.Info("audit: action", "who", "a", "what", "SetPolicy", "request", `{"path":"/"}`)
	log.Warn("chunkserver is dead", "node", 1, "silent", 10*time.Second)
	log.With("node", 2).Warn("chunkserver is dead", "address", "b:1", "why", "its port refuses connections")
	log.Info("session ended", "session", 2, "client", "a\x1b[2J\x00", "why", "silent")
	log.Error("scheduled backup failed", "dir", "/my backups", "error", errors.New(`no "space"`))
	log.Warn("audit: refused", "who", "web@h", "what", "/distrifs.Master/Status", "why", "it is a client")
	e.Action("admin@h could not revoke the identity x", errors.New("there is none"))
	wantEvents(t, e,
		"1 warning chunkserver is dead: #1 (n1:1) has been silent for 10s",
		"1 warning chunkserver is dead: chunkserver #2 (b:1): its port refuses connections",
		`1 info session ended: a\x1b[2J\x00 has lost session 2: silent`,
		`1 error scheduled backup failed: on master m1:1, /my backups: no "space"`,
		"1 warning access refused: web@h was refused the call Master/Status: it is a client",
		"1 warning operator action failed: admin@h could not revoke the identity x: there is none")
}

func TestOnlyIdenticalEventsMerge(t *testing.T) {
	e, log := newEvents("m1:1")
	for _, chunk := range []int{1, 2, 1} {
		log.Warn("copy failed", "chunk", chunk)
	}
	for _, verb := range []string{"started", "ended", "started"} {
		e.Action(verb, nil)
	}
	wantEvents(t, e, "1 warning copy failed: chunk 2", "2 warning copy failed: chunk 1",
		"1 info operator action: started", "1 info operator action: ended", "1 info operator action: started")
}

func TestFloodDisplacesOnlyItsOwnKind(t *testing.T) {
	e, log := newEvents("m1:1")
	log.Warn("chunkserver is dead", "node", 1)
	for chunk := range 2 * maxEvents {
		log.Warn("copy failed", "chunk", chunk, "error", strings.Repeat("é", maxDetail))
	}
	list := e.List()
	if len(list) != maxEvents || list[maxEvents-1].Message != "chunkserver is dead" || len(list[0].Detail) > maxDetail || !utf8.ValidString(list[0].Detail) {
		t.Errorf("%d events, from %v to %v", len(list), list[len(list)-1], list[0])
	}
}

func TestSharedEventsCountOnce(t *testing.T) {
	a, log := newEvents("m1:1")
	b, _ := newEvents("m2:1")
	log.Info("master is ready")
	first, cursor, changed := a.Since(0)
	b.Learn(first)
	log.Info("master is ready")
	more, cursor, _ := a.Since(cursor)
	if none, _, _ := a.Since(cursor); !syncx.IsClosed(changed) || len(more) != 1 || len(none) > 0 {
		t.Errorf("then %v, and then %v", more, none)
	}
	b.Learn(more)
	b.Learn(first)
	back, _, _ := b.Since(0)
	a.Learn(back)
	wantEvents(t, a, "2 info master is ready: m1:1 is the leader")
	wantEvents(t, b, "2 info master is ready: m1:1 is the leader")
}
