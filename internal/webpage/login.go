package webpage

import (
	"crypto/rand"
	"crypto/sha256"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/auth"
)

const (
	// CodeLifetime is how long a login code can be used, once.
	CodeLifetime  = 10 * time.Minute
	tokenLifetime = 12 * time.Hour
	maxLogins     = 256 // a further one ends the oldest
)

// A code is printed for a person, and exchanged by the browser for a token. Both have 128 random
// bits, so attempts need no limit.
const (
	kindCode  = "code"
	kindToken = "token"
)

type logins struct {
	mu   sync.Mutex
	list []login // the oldest first
}

type login struct {
	hash    [sha256.Size]byte
	holder  auth.Peer
	expires time.Time
}

func hashOf(kind, secret string) [sha256.Size]byte {
	return sha256.Sum256([]byte(kind + strings.ToUpper(strings.TrimSpace(secret))))
}

func (l *logins) add(kind string, holder auth.Peer, lifetime time.Duration) (secret string) {
	secret, now := rand.Text(), time.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	l.list = slices.DeleteFunc(l.list, func(old login) bool { return !now.Before(old.expires) })
	l.list = append(l.list[max(0, len(l.list)+1-maxLogins):], login{hashOf(kind, secret), holder, now.Add(lifetime)})
	return secret
}

// index needs mu.
func (l *logins) index(kind, secret string) int {
	hash, now := hashOf(kind, secret), time.Now()
	return slices.IndexFunc(l.list, func(one login) bool { return one.hash == hash && now.Before(one.expires) })
}

func (l *logins) find(kind, secret string) (holder auth.Peer, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := l.index(kind, secret); i >= 0 {
		return l.list[i].holder, true
	}
	return holder, false
}

// take is find, and makes the secret invalid.
func (l *logins) take(kind, secret string) (holder auth.Peer, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := l.index(kind, secret); i >= 0 {
		holder, ok = l.list[i].holder, true
		l.list = slices.Delete(l.list, i, i+1)
	}
	return holder, ok
}

// NewCode returns a login code on behalf of an administrator.
func (p *Page) NewCode(holder auth.Peer) string { return p.logins.add(kindCode, holder, CodeLifetime) }

func (p *Page) serveLogin(w http.ResponseWriter, r *http.Request) {
	r.Body = http.MaxBytesReader(w, r.Body, 1<<10)
	holder, ok := p.logins.take(kindCode, r.PostFormValue("code"))
	if !ok || p.cluster.Check(holder) != nil {
		unauthorized(w, "This code is wrong, used or expired, or was issued by another master.")
		return
	}
	writeJSON(w, r, map[string]string{"token": p.logins.add(kindToken, holder, tokenLifetime)})
}
