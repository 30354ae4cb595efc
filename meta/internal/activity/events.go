package activity

import (
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/printable"
	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	maxEvents    = 200
	maxRecurring = 30  // in addition
	maxDetail    = 600 // bytes
	// An event that repeats within mergeWithin is counted with the earlier one.
	mergeWithin = time.Minute
	// self stands for this master's address in a detail. The first events precede its listener.
	self = "\x00"
)

// Events keeps the recent events of all masters. The zero value is ready.
type Events struct {
	mu      sync.Mutex
	list    []entry       // the oldest first
	stamp   uint64        // counts this master's own events
	changed chan struct{} // closed at the next of them; nil: nobody waits
	address func() string
	node    func(proto.NodeID) string
}

type entry struct {
	id                     uint64
	stamp                  uint64 // Events.stamp at its last repetition; 0: it is another master's
	at                     time.Time
	level, message, detail string
	count                  uint64
	recurring, hasPaths    bool // as in pb.Event
	inode, chunk           uint64
}

// NameSelf sets how events name this master.
func (e *Events) NameSelf(address func() string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.address = address
}

// NameNodes sets how events name chunkservers. name must not log.
func (e *Events) NameNodes(name func(proto.NodeID) string) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.node = name
}

// Actor says on whose behalf a call was made.
type Actor uint8

// The actors. Each has messages of its own, so that a flood of one does not push out another's.
const (
	Operator Actor = iota
	User           // restores from the trash
	Mirror         // only its failures are events
	Client         // is no operator, and names a path that need not be a volume's
)

var actionMessages = [...]struct{ done, failed string }{
	Operator: {event.ActionDone, "operator action failed"},
	User:     {"restore from the trash", "restore from the trash failed"},
	Mirror:   {"", "a step of a mirror failed"},
	Client:   {"client action", "client action failed"},
}

// HideUsersPaths removes the details that may name users' files. It goes by the message, which
// masters of every release pass on.
func HideUsersPaths(events []*pb.Event) {
	for _, e := range events {
		switch e.Message {
		case actionMessages[User].done, actionMessages[User].failed, actionMessages[Client].done, actionMessages[Client].failed,
			event.ShortFiles, event.PolicyDone, event.Refused:
			if e.HasPaths {
				e.Detail = "'distrifs events' shows the details to an administrator"
			}
		}
	}
}

// Action is a call in words.
type Action struct {
	By       Actor
	Sentence string
	HasPaths bool
	Err      error // why it failed
}

// Record makes an event of what somebody has done, or tried to do.
func (e *Events) Record(a Action) {
	v := entry{at: time.Now(), level: "info", message: actionMessages[a.By].done, detail: printable.Escape(a.Sentence), recurring: a.By == Mirror, hasPaths: a.HasPaths}
	if a.Err != nil {
		v.level, v.message, v.detail = "warning", actionMessages[a.By].failed, v.detail+": "+printable.Escape(a.Err.Error())
	}
	if v.message != "" {
		e.add(v)
	}
}

// add merges v only with an identical event. Actions stay apart, because their order matters.
func (e *Events) add(v entry) {
	v.id, v.count, v.detail = rand.Uint64(), 1, clip(v.detail)
	e.mu.Lock()
	defer e.mu.Unlock()
	if i := slices.IndexFunc(e.list, func(old entry) bool {
		return old.stamp != 0 && v.message != event.ActionDone && v.at.Sub(old.at) <= mergeWithin &&
			old.level == v.level && old.message == v.message && old.detail == v.detail
	}); i >= 0 {
		v.id, v.count = e.list[i].id, e.list[i].count+1
		e.list = slices.Delete(e.list, i, i+1)
	}
	e.stamp++
	v.stamp = e.stamp
	e.insert(len(e.list), v)
	if e.changed != nil {
		close(e.changed)
		e.changed = nil
	}
}

// insert makes room at the cost of the most numerous message, so that a flood pushes out neither its
// own cause nor anything else. Recurring events and the others have separate limits. It needs mu.
func (e *Events) insert(at int, v entry) {
	e.list = slices.Insert(e.list, at, v)
	counts, most, total, limit := map[string]int{}, 0, 0, maxEvents
	if v.recurring {
		limit = maxRecurring
	}
	for _, other := range e.list {
		if other.recurring == v.recurring {
			counts[other.message]++
			most, total = max(most, counts[other.message]), total+1
		}
	}
	if total > limit {
		oldest := slices.IndexFunc(e.list, func(other entry) bool { return other.recurring == v.recurring && counts[other.message] == most })
		e.list = slices.Delete(e.list, oldest, oldest+1)
	}
}

// List returns the events, the newest first.
func (e *Events) List() (list []*pb.Event) {
	shared, _, _ := e.Since(0)
	for _, s := range slices.Backward(shared) {
		list = append(list, s.Event)
	}
	return list
}

// Since returns this master's events after a cursor, or those of all masters for 0, the oldest
// first. changed is closed when there are more after next.
func (e *Events) Since(cursor uint64) (events []*pb.SharedEvent, next uint64, changed <-chan struct{}) {
	e.mu.Lock()
	if e.changed == nil {
		e.changed = make(chan struct{})
	}
	list, name := slices.Clone(e.list), e.address
	next, changed = e.stamp+1, e.changed
	e.mu.Unlock()
	address := "?"
	if name != nil {
		address = name()
	}
	for _, v := range list {
		if v.stamp >= cursor {
			events = append(events, &pb.SharedEvent{Id: v.id, Event: &pb.Event{
				UnixMs: v.at.UnixMilli(), Level: v.level, Message: v.message, Count: v.count,
				Detail:    clip(strings.ReplaceAll(v.detail, self, address)),
				Recurring: v.recurring, HasPaths: v.hasPaths, Inode: v.inode, Chunk: v.chunk,
			}})
		}
	}
	return events, next, changed
}

// Learn takes in the events of another master.
func (e *Events) Learn(events []*pb.SharedEvent) {
	e.mu.Lock()
	defer e.mu.Unlock()
	for _, s := range events {
		w := s.Event
		v := entry{
			id: s.Id, at: time.UnixMilli(w.GetUnixMs()), count: w.GetCount(), recurring: w.GetRecurring(), hasPaths: w.GetHasPaths(),
			inode: w.GetInode(), chunk: w.GetChunk(),
			level: clip(w.GetLevel()), message: clip(w.GetMessage()), detail: clip(printable.Escape(w.GetDetail())),
		}
		if i := slices.IndexFunc(e.list, func(old entry) bool { return old.id == v.id }); i >= 0 {
			if e.list[i].count >= v.count {
				continue
			}
			e.list = slices.Delete(e.list, i, i+1)
		}
		at := len(e.list)
		for at > 0 && e.list[at-1].at.UnixMilli() > v.at.UnixMilli() {
			at--
		}
		e.insert(at, v)
	}
}

func clip(text string) string { return printable.Clip(text, maxDetail) }
