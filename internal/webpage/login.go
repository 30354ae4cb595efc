package webpage

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	// CodeLifetime is how long a login code can be used, once.
	CodeLifetime  = 10 * time.Minute
	tokenLifetime = 12 * time.Hour
	maxLogins     = 256 // a further one ends the oldest
)

// Logins is a set of secrets. A code is printed for a person, and exchanged by the browser for a
// token. Both have 128 random bits, so attempts need no limit. The masters share their tokens, but a
// code works only where it was issued, so that it works once. The zero value is ready.
type Logins struct {
	mu      sync.Mutex
	list    []login       // the first to expire first
	changed chan struct{} // closed at the next change; nil: nobody waits
}

type login struct {
	hash    [sha256.Size]byte
	holder  auth.Peer
	expires int64 // Unix milliseconds
	ended   bool  // it is kept until it expires, so that no other master brings it back
}

func hashOf(secret string) [sha256.Size]byte {
	return sha256.Sum256([]byte(strings.ToUpper(strings.TrimSpace(secret))))
}

func (l *Logins) add(holder auth.Peer, lifetime time.Duration) (secret string) {
	secret = rand.Text()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.merge(login{hash: hashOf(secret), holder: holder, expires: time.Now().Add(lifetime).UnixMilli()})
	return secret
}

// merge adds or ends a login. The result does not depend on the order of the calls, so the masters
// come to agree. It needs mu.
func (l *Logins) merge(one login) {
	now := time.Now().UnixMilli()
	l.list = slices.DeleteFunc(l.list, func(old login) bool { return old.expires <= now })
	switch i, known := slices.BinarySearchFunc(l.list, one, func(a, b login) int {
		return cmp.Or(cmp.Compare(a.expires, b.expires), bytes.Compare(a.hash[:], b.hash[:]))
	}); {
	case known && one.ended && !l.list[i].ended:
		l.list[i].ended = true
	case known, one.expires <= now, i == 0 && len(l.list) == maxLogins:
		return
	default:
		l.list = slices.Insert(l.list, i, one)
		l.list = l.list[max(0, len(l.list)-maxLogins):]
	}
	if l.changed != nil {
		close(l.changed)
		l.changed = nil
	}
}

// find returns the holder of a valid secret. With end, the secret is not valid afterwards.
func (l *Logins) find(secret string, end bool) (holder auth.Peer, ok bool) {
	hash, now := hashOf(secret), time.Now().UnixMilli()
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.list, func(one login) bool { return one.hash == hash && now < one.expires && !one.ended })
	if i < 0 {
		return holder, false
	}
	one := l.list[i]
	if one.ended = end; end {
		l.merge(one)
	}
	return one.holder, true
}

// Share returns all logins for another master, and a channel that is closed when they change.
func (l *Logins) Share() (shared []*pb.SharedLogin, changed <-chan struct{}) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.changed == nil {
		l.changed = make(chan struct{})
	}
	for _, one := range l.list {
		shared = append(shared, &pb.SharedLogin{
			Hash: one.hash[:], ExpiresUnixMs: one.expires, Ended: one.ended,
			Identity: one.holder.ID, Name: one.holder.Name, Role: string(one.holder.Role), PublicKey: one.holder.Key,
		})
	}
	return shared, l.changed
}

// Learn takes in the logins of another master.
func (l *Logins) Learn(shared []*pb.SharedLogin) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, s := range shared {
		if len(s.Hash) == sha256.Size {
			holder := auth.Peer{ID: s.Identity, Name: s.Name, Role: auth.Role(s.Role), Key: s.PublicKey}
			l.merge(login{[sha256.Size]byte(s.Hash), holder, s.ExpiresUnixMs, s.Ended})
		}
	}
}

// NewCode returns a login code on behalf of an administrator or a viewer.
func (p *Page) NewCode(holder auth.Peer) string { return p.codes.add(holder, CodeLifetime) }

func (p *Page) serveLogin(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, 1<<10)
	holder, ok := p.codes.find(r.PostFormValue("code"), true)
	if !ok || p.cluster.Check(holder) != nil {
		unauthorized(w, "This code is wrong, used or expired, or was issued by another master.")
		return
	}
	writeJSON(w, r, map[string]string{"token": p.tokens.add(holder, tokenLifetime)})
}
