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

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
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
	audit := auth.NewAudit(slog.New(event.Audit(log.Handler())))
	log.Debug("noise")
	event.Routine(log, "session opened", "session", 1)
	log.Info("shared chunk cloned", "chunk", 7)
	audit.Action("a", "SetPolicy", "request", `{"path":"/"}`)
	event.ChunkserverSilent(log, 1, 10*time.Second)
	log.With("node", 2).Warn("chunkserver is dead", "address", "b:1", "why", "its port refuses connections")
	event.SessionLost(log, 2, "a\x1b[2J\x00\xff\u202e", "silent")
	log.Error("scheduled backup failed", "dir", "/my backups", "error", errors.New(`no "space"`))
	audit.Refused("web@h", "/distrifs.Master/Status", errors.New("it is a client"))
	e.Record(Action{Sentence: "admin@h could not revoke the identity x", Err: errors.New("there is none")})
	wantEvents(t, e,
		"1 warning chunkserver is dead: #1 (n1:1) has been silent for 10s",
		"1 warning chunkserver is dead: master m1:1 reports this for chunkserver #2 (b:1): its port refuses connections",
		`1 info session ended: a\x1b[2J\x00\xff\u202e has lost session 2: silent`,
		`1 error scheduled backup failed: master m1:1 reports this for /my backups: no "space"`,
		"1 warning access refused: web@h was refused the call Master/Status: it is a client",
		"1 warning operator action failed: admin@h could not revoke the identity x: there is none")
}

// A sentence that names an attribute which its line lacks would fall back to a list of attributes.
func TestEveryTypedEventHasItsSentence(t *testing.T) {
	e, log := newEvents("m1:1")
	audit, refused := auth.NewAudit(slog.New(event.Audit(log.Handler()))), errors.New("refused")
	event.Recovered(log, "/m", "last", 3)
	event.NoLongerLeading(log)
	event.SteppingDown(log, "it stops")
	event.HandingOver(log, slog.LevelWarn, "it is slow", "m2:1")
	event.MasterUnreachable(log, "m2:1", refused)
	event.MasterPromoted(log, "m2:1", 3)
	event.MasterRemoved(log, "m2:1", 2)
	event.FeatureLevelRaised(log, 1, 2)
	event.BackupTaken(log, "/b", "bytes", 9)
	event.SafeModeOver(log, 5, 4, time.Second)
	event.BackgroundWorkPaused(log, "no space")
	event.PolicyApplied(log, "/p", 0)
	event.ChunkserverRegistered(log, 1, "a:1", 7, 8)
	event.ChunkserverRefused(log, "a:1", refused)
	event.ChunkserverUnreachable(log, 1, "a:1")
	event.ChunkserverTrusted(log, 1, "a:1")
	event.ChunksRepaired(log, 3, 4)
	event.CorruptReplica(log, 7, 1, 2, "laptop", "bad checksum")
	event.ReplicasDiffer(log, 7, "block 0 differs")
	event.ReplicasResolved(log, 7, 2)
	audit.Action("h", "join", "identity", "laptop", "role", "client")
	audit.Action("h", "begin")
	chunk := fmt.Sprint("chunk ", proto.ChunkID(7))
	wantEvents(t, e,
		"1 info master started: master m1:1 has loaded its state from /m",
		"1 info this master no longer leads: m1:1 has stepped down",
		"1 info handing over the leadership: master m1:1 steps down: it stops",
		"1 warning handing over the leadership: master m1:1 steps down for m2:1: it is slow",
		"1 warning cannot reach another master; retrying: m1:1 gets no answer from m2:1: refused",
		"1 info a master has caught up and now votes: m2:1 is one of 3 voters",
		"1 info a master has been removed: m2:1 has left, and 2 voters remain",
		"1 info feature level raised: the cluster went from level 1 to 2",
		"1 info backup taken: master m1:1 has written /b",
		"1 info safe mode is over: chunkservers have confirmed 4 of 5 chunks, after 1s",
		"1 warning background work is paused: no space",
		"1 info policy applied to a tree: /p is done, and 0 files and directories were denied",
		"1 info chunkserver registered: #1 (a:1) holds 8 chunks",
		"1 warning chunkserver registration refused: a:1 may not join: refused",
		"1 warning chunkserver is unreachable: #1 (a:1) sends heartbeats, but other chunkservers cannot exchange data with it",
		"1 info chunkserver is trusted again: #1 (a:1) gets new chunks",
		"1 info chunks repaired: 'distrifs status' shows how many are left",
		"1 warning corrupt replica reported: laptop read wrong bytes of "+chunk+" from #2 (n2:1): bad checksum",
		"1 error replicas differ: in "+chunk+", block 0 differs: 'distrifs fsck' gives the remedy",
		"1 warning differing replicas were resolved: "+chunk+" has the bytes that #2 (n2:1) had",
		"1 info operator action: h has joined as laptop, with the role client",
		"1 info operator action: h asked to begin")
}

func TestOnlyIdenticalEventsMerge(t *testing.T) {
	e, log := newEvents("m1:1")
	for _, chunk := range []int{1, 2, 1} {
		log.Warn("copy failed", "chunk", chunk)
	}
	for _, verb := range []string{"started", "ended", "started"} {
		e.Record(Action{Sentence: verb})
	}
	wantEvents(t, e, "1 warning copy failed: master m1:1 reports this for chunk 2", "2 warning copy failed: master m1:1 reports this for chunk 1",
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

func TestRoutineWorkDisplacesNothingElse(t *testing.T) {
	e, log := newEvents("m1:1")
	follower, _ := newEvents("m2:1")
	for i := range maxEvents {
		e.Record(Action{Sentence: fmt.Sprint("action ", i)})
	}
	for i := range maxEvents {
		event.BackupTaken(log, fmt.Sprint("/backup-", i))
		e.Record(Action{By: Mirror, Sentence: "took a snapshot"})
		e.Record(Action{By: Mirror, Sentence: fmt.Sprint("could not take snapshot ", i), Err: errors.New("full")})
	}
	shared, _, _ := e.Since(0)
	follower.Learn(shared)
	for _, list := range [][]*pb.Event{e.List(), follower.List()} {
		if len(list) != maxEvents+maxRecurring || list[len(list)-1].Detail != "action 0" || list[0].Message != "a step of a mirror failed" {
			t.Errorf("%d events, from %v to %v", len(list), list[len(list)-1], list[0])
		}
	}
}

func TestSharedEventsCountOnce(t *testing.T) {
	a, log := newEvents("m1:1")
	b, _ := newEvents("m2:1")
	event.Leading(log)
	first, cursor, changed := a.Since(0)
	b.Learn(first)
	event.Leading(log)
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

func TestOtherMastersLearnWhichFileAnEventIsAbout(t *testing.T) {
	var leader, follower Events
	leader.Logger(slog.New(slog.DiscardHandler)).Warn("failed", "inode", uint64(7), "chunk", proto.ChunkID(9))
	shared, _, _ := leader.Since(0)
	follower.Learn(shared)
	if list := follower.List(); len(list) != 1 || list[0].Inode != 7 || list[0].Chunk != 9 {
		t.Errorf("got %v", list)
	}
}
