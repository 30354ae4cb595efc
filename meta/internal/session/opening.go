package session

import (
	"fmt"
	"strings"

	"github.com/distrifs/distrifs/meta/internal/access"
	"github.com/distrifs/distrifs/meta/internal/state"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A session may be logged although its Welcome never arrives. Nobody resumes it, so the next term
// would wait for it, and then assume that it has written to any file. To recognize such a session
// when its client tries again, the logged client name ends with the Hello's Opening:
//
//	<name> opening=<nonce, 16 hex digits>.<attempt, decimal>
const (
	openingPrefix = " opening="
	openingFormat = openingPrefix + "%016x.%d"
)

// opening is pb.Opening. A zero nonce means that the client stated none.
type opening struct{ nonce, attempt uint64 }

func (o opening) suffix() string {
	if o.nonce == 0 {
		return ""
	}
	return fmt.Sprintf(openingFormat, o.nonce, o.attempt)
}

// loggedName returns the client name to log for a Hello.
func loggedName(hello *pb.Hello) string {
	name := hello.Client
	suffix := opening{hello.Opening.GetNonce(), hello.Opening.GetAttempt()}.suffix()
	return name[:min(len(name), state.MaxAddress-len(suffix))] + suffix
}

// splitName reverses loggedName.
func splitName(logged string) (string, opening) {
	var o opening
	if i := strings.LastIndex(logged, openingPrefix); i >= 0 {
		if _, err := fmt.Sscanf(logged[i:], openingFormat, &o.nonce, &o.attempt); err == nil && o.suffix() == logged[i:] {
			return logged[:i], o
		}
	}
	return logged, opening{}
}

// Abandoned lists the sessions that were opened with the nonce of s, except the latest attempt.
// Their client has never heard of them, so they hold nothing. s is among them if its Hello was late.
func (t *Table) Abandoned(s *Session) (list []*Session) {
	if s.opening.nonce == 0 {
		return nil
	}
	t.mu.RLock()
	defer t.mu.RUnlock()
	var latest uint64
	for _, other := range t.byID {
		if other.opening.nonce == s.opening.nonce {
			latest = max(latest, other.opening.attempt)
		}
	}
	for _, other := range t.byID {
		if other.opening.nonce == s.opening.nonce && other.opening.attempt < latest {
			list = append(list, other)
		}
	}
	return list
}

// Predecessors lists the live sessions that may hold the locks of a crashed process: the one that a
// Hello replaces, and those of earlier attempts to replace it.
//
// An attempt without a predecessor has inherited nothing, and must not pass for one later, also
// not in the next term. So Predecessors then changes the nonce under which the Hello is logged.
func (t *Table) Predecessors(who *access.Caller, hello *pb.Hello) (list []*Session) {
	if hello.Replaces == 0 {
		return nil
	}
	ids := []proto.SessionID{proto.SessionID(hello.Replaces)}
	nonce := hello.Opening.GetNonce()
	t.mu.RLock()
	for id, s := range t.byID {
		if nonce != 0 && s.opening.nonce == nonce && s.opening.attempt < hello.Opening.Attempt {
			ids = append(ids, id)
		}
	}
	t.mu.RUnlock()
	for _, id := range ids {
		if s := t.FindFor(who, id); s != nil && !s.Evicted() {
			list = append(list, s)
		}
	}
	if len(list) == 0 && nonce != 0 {
		hello.Opening.Nonce = ^nonce
	}
	return list
}
