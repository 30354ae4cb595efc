package dial

import (
	"context"
	"maps"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/golang-lru/v2/simplelru"
)

const (
	promptly    = 200 * time.Millisecond // for a lookup, before other answers are used
	retryAfter  = time.Second            // a failed lookup
	lookupLimit = time.Minute            // beyond the limits of resolv.conf
	maxNames    = 8192
)

// Names is the resolver that TCP uses.
var Names = newResolver(systemLookup)

// Fallback returns the IP addresses that another process has for a name, or nil.
type Fallback func(ctx context.Context, name string) []string

// Result describes a finished lookup.
type Result struct {
	Took time.Duration
	Err  error
}

// Resolver looks names up in the background, and keeps the last good answers.
type Resolver struct {
	lookup func(ctx context.Context, name string) ([]string, error)

	mu        sync.Mutex // also guards the entries
	entries   *simplelru.LRU[string, *entry]
	fallbacks map[*Fallback]bool
}

type entry struct {
	ips     []string // the last good answer; replaced, never modified
	last    *Result  // nil until a lookup has finished
	origin  net.IP   // see Prefetch
	running bool
	began   time.Time     // of the latest lookup
	done    chan struct{} // closed at its end
}

func newResolver(lookup func(context.Context, string) ([]string, error)) *Resolver {
	entries, _ := simplelru.NewLRU[string, *entry](maxNames, nil) // the size is valid
	return &Resolver{lookup: lookup, entries: entries, fallbacks: map[*Fallback]bool{}}
}

// refresh starts a lookup unless one is running or has just failed. It returns a copy of the entry.
func (r *Resolver) refresh(name string) entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	e, ok := r.entries.Get(name)
	if !ok {
		e = new(entry)
		r.entries.Add(name, e)
	}
	if e.running || e.last != nil && e.last.Err != nil && time.Since(e.began) < e.last.Took+retryAfter {
		return *e
	}
	e.running, e.began, e.done = true, time.Now(), make(chan struct{})
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), lookupLimit)
		defer cancel()
		ips, err := r.lookup(ctx, name)
		r.mu.Lock()
		defer r.mu.Unlock()
		if err == nil {
			e.ips = ips
		}
		e.running, e.last = false, &Result{time.Since(e.began), err}
		close(e.done)
	}()
	return *e
}

// peek returns a copy of a name's entry, or a zero one.
func (r *Resolver) peek(name string) entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	if e, ok := r.entries.Peek(name); ok {
		return *e
	}
	return entry{}
}

func (r *Resolver) resolve(ctx context.Context, name string) ([]string, error) {
	started := r.refresh(name)
	select {
	case <-started.done:
	case <-time.After(time.Until(started.began.Add(promptly))):
	case <-ctx.Done():
	}
	if ips := r.peek(name).ips; len(ips) > 0 {
		return ips, nil
	}
	r.mu.Lock()
	fallbacks := slices.Collect(maps.Keys(r.fallbacks))
	r.mu.Unlock()
	for _, ask := range fallbacks {
		if ips := (*ask)(ctx, name); len(ips) > 0 {
			return ips, nil
		}
	}
	select {
	case <-started.done:
	case <-ctx.Done():
	}
	switch e := r.peek(name); {
	case len(e.ips) > 0:
		return e.ips, nil
	case e.last != nil && e.last.Err != nil:
		return nil, e.last.Err
	}
	return nil, errNoAnswer
}

// Resolve returns the IP addresses that TCP would try for a host, or nil.
func (r *Resolver) Resolve(ctx context.Context, host string) []string {
	if host == "" || isIP(host) {
		return []string{host}
	}
	ips, _ := r.resolve(ctx, host)
	return ips
}

// AddFallback has ask consulted until remove is called.
func (r *Resolver) AddFallback(ask Fallback) (remove func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.fallbacks[&ask] = true
	return func() {
		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.fallbacks, &ask)
	}
}

// Prefetch starts to resolve the address that a peer advertises. origin is where the peer has
// connected from, or nil.
func (r *Resolver) Prefetch(address string, origin net.IP) {
	name, _, named := split(address)
	if !named {
		return
	}
	r.refresh(name)
	r.mu.Lock()
	defer r.mu.Unlock()
	if e, ok := r.entries.Peek(name); ok {
		e.origin = origin
	}
}

// Hint answers another process's Fallback with the last good answer. If all lookups have failed it
// gives the peer's origin, which is wrong only for a host with several addresses.
func (r *Resolver) Hint(name string) []string {
	e := r.peek(name)
	if e.ips == nil && e.last != nil && e.origin != nil {
		return []string{e.origin.String()}
	}
	return e.ips
}

// Await waits until one of the addresses is resolved, or none can be. A short-lived program calls it
// before its deadlines begin.
func (r *Resolver) Await(ctx context.Context, addresses []string) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var lookups sync.WaitGroup
	for _, address := range addresses {
		lookups.Go(func() {
			if host, _, _ := split(address); r.Resolve(ctx, host) != nil {
				cancel()
			}
		})
	}
	lookups.Wait()
}

// Answers returns what is known of the hosts of some addresses, for another process to Inherit.
func (r *Resolver) Answers(addresses []string) map[string][]string {
	answers := map[string][]string{}
	for _, address := range addresses {
		name, _, _ := split(address)
		if ips := r.peek(name).ips; ips != nil {
			answers[name] = ips
		}
	}
	return answers
}

// Inherit adopts answers for names that this process has not looked up.
func (r *Resolver) Inherit(answers map[string][]string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, ips := range answers {
		if !r.entries.Contains(name) {
			r.entries.Add(name, &entry{ips: ips})
		}
	}
}

// Results returns the last finished lookup of each name. It waits for names that have none yet.
func (r *Resolver) Results(ctx context.Context) map[string]Result {
	r.mu.Lock()
	names := r.entries.Keys()
	r.mu.Unlock()
	results := map[string]Result{}
	for _, name := range names {
		if e := r.peek(name); e.running && e.last == nil {
			select {
			case <-e.done:
			case <-ctx.Done():
			}
		}
		if last := r.peek(name).last; last != nil {
			results[name] = *last
		}
	}
	return results
}
