package coherence

import (
	"cmp"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/proto"
)

// A thread in the kernel can look at a file's size or pages, and act on that any time later. The mount
// calls such a thread a user of the file, and waits for it before the size grows (tails.go).
//
// Most users are known from their requests. A read(2) sends none while the attributes are cached, so the
// mount must then search /proc. To make that rare, the attributes of a growing file are not cacheable.
// A splice never asks for attributes. So the mount still searches the process that last used each handle, and
// all once a splice has read the file's last page.

const (
	maxUsers = 256 // beyond that, the oldest is left to a search
	// searchCost is about how many requests take as long as a search.
	searchCost = 1024
)

var (
	errStarved = proto.E(proto.IO, "extend", "", "another thread that uses the file gets no processor time")
	errOnPage  = proto.E(proto.Interrupted, "extend", "", "another thread uses the file's last page")
	errHeld    = proto.E(proto.IO, "extend", "", "another thread uses the file's last page")
	errSkip    = errors.New("the thread does not matter")
)

// cachedFile waits for the users of one file.
type cachedFile struct {
	*Tracker
	node uint64
}

func (s *Tracker) file(node uint64) cachedFile { return cachedFile{s, node} }

// user is guarded by nodeTable.mu, apart from done and slow.
type user struct {
	thread      uint32
	request     uint64 // its last, or 0
	reading     bool   // that is a READ
	cuts        bool   // that brings a new size
	locked      bool   // it held the inode lock for that
	unannounced bool   // a search found it while each read(2) announced itself
	done, slow  atomic.Bool
}

// addUser records a reply with attributes. The thread has finished its earlier calls.
func (p *pageState) addUser(ctx *Request, cuts bool) *user {
	if i := slices.IndexFunc(p.users, func(u *user) bool { return u.request == ctx.Number && u.thread == ctx.Thread && !u.done.Load() }); i >= 0 {
		p.users[i].cuts = cuts
		return p.users[i]
	}
	p.endLastWrite(ctx.Thread)
	p.users = slices.DeleteFunc(p.users, func(u *user) bool {
		if u.thread == ctx.Thread && u.thread != 0 {
			u.done.Store(true)
		}
		return u.done.Load()
	})
	if len(p.users) >= maxUsers {
		p.users, p.announced = slices.Delete(p.users, 0, 1), false
	}
	u := &user{thread: ctx.Thread, request: ctx.Number, cuts: cuts, locked: ctx.locked}
	p.users = append(p.users, u)
	return u
}

// addReader records a READ. While a write extends the file, new readers must not prolong its wait.
func (p *pageState) addReader(ctx *Request) {
	if ctx.Thread == 0 || p.readers == 0 {
		return
	}
	p.endLastWrite(ctx.Thread)
	known := false
	for _, u := range p.users {
		if u.thread == ctx.Thread && !u.done.Load() {
			known, u.request, u.reading, u.cuts, u.unannounced = true, ctx.Number, true, false, false
		}
	}
	if !known && p.extending == 0 {
		p.addUser(ctx, false).reading = true
	}
}

// noteSplice precedes the reply to a READ of the last page. Many kernels from Linux 6.5 on splice from the
// page cache even through a direct handle, which so becomes a reader.
func (f cachedFile) noteSplice(ctx *Request, h *Handle) {
	may := false
	f.nodes.with(f.node, func(n *nodeState) { // until the file grows, the first search will find the thread
		p := n.pages
		may = !h.splices && (h.bypasses || p.announcing > 0 || p.growth != nil || p.extending > 0)
	})
	if !may || f.threads.InSplice(ctx.Thread) != procfs.Yes {
		return
	}
	f.nodes.with(f.node, func(n *nodeState) {
		if p := n.pages; !h.splices {
			if h.splices, p.spliced, p.announced = true, true, false; h.bypasses {
				p.readers++
			}
			p.addReader(ctx)
		}
	})
}

// withholdAttrs reports whether a reply must not be cacheable, so that each read(2) announces itself.
func (p *pageState) withholdAttrs() bool {
	if p.announcing == 0 || p.readers == 0 {
		p.announced, p.announcing = false, 0
		return false
	}
	p.announcing--
	return true
}

// searchUsers adds the users that have sent no request. Unless always is set, it looks only for readers.
func (f cachedFile) searchUsers(always bool) {
	var owners []uint32
	announced := false
	f.nodes.with(f.node, func(*nodeState) {
		p := f.nodes.pagesOf(f.node)
		announced = p.announced
		if always, p.announcing = always || p.readers > 0 && !p.announced, searchCost; !always {
			for h := range p.cached {
				owners = append(owners, h.thread)
			}
		}
	})
	if always {
		f.notify(f.node, -1, 0)
	} else if len(owners) == 0 {
		return
	}
	threads := f.threads.Using(f.device, f.Inode(f.node).Slot(), owners...)
	f.nodes.with(f.node, func(*nodeState) {
		p := f.nodes.pagesOf(f.node)
		for _, thread := range threads {
			p.users = append(p.users, &user{thread: thread, unannounced: announced})
		}
		p.announced = (always || p.announced) && p.announcing > 0 && !p.spliced
	})
}

// awaitUsers waits until the present users have moved on: all of them, or those that cut. A thread that
// sleeps for a page may be waiting for the caller, so onPage decides: nil waits on, errSkip leaves the
// thread, and another error ends the wait.
func (f cachedFile) awaitUsers(ctx *Request, all bool, onPage func(cuts bool) error) error {
	return f.awaitEach(ctx, all, func(_ *user, cuts bool) error { return onPage(cuts) })
}

func (f cachedFile) awaitEach(ctx *Request, all bool, onPage func(u *user, cuts bool) error) error {
	var users []*user
	f.nodes.with(f.node, func(*nodeState) {
		p := f.nodes.pagesOf(f.node)
		p.users = slices.DeleteFunc(p.users, func(u *user) bool { return u.done.Load() })
		users = slices.DeleteFunc(slices.Clone(p.users), func(u *user) bool { return !all && !u.cuts })
	})
	for _, u := range users {
		f.kernel.WillBlock(ctx.Number)
		var first procfs.Activity
		var err error
		began := f.now()
		if !f.poll(ctx, func() bool {
			done, sleeps, cuts := f.sample(ctx, u, &first, began)
			if done {
				u.done.Store(true)
			} else if sleeps {
				err = onPage(u, cuts)
			}
			return done || err != nil
		}) {
			return errStarved
		}
		if err != nil && err != errSkip {
			return err
		}
	}
	return nil
}

// awaitCopiers waits until no user copies from the file's pages. It fails if one of them sleeps for a page.
func (f cachedFile) awaitCopiers(ctx *Request) error {
	anonymous := &Request{Context: ctx.Context, Number: ctx.Number} // the caller is one of them
	return f.awaitEach(anonymous, true, func(u *user, _ bool) error {
		if f.threads.CopiesNoPage(u.thread, u.unannounced) == procfs.Yes || f.threads.InLockingCall(u.thread) == procfs.Yes {
			return errSkip
		}
		return errOnPage
	})
}

// sample reports whether a user has moved on, or sleeps for a page. It keeps its first sample in first.
func (f cachedFile) sample(ctx *Request, u *user, first *procfs.Activity, began time.Time) (done, sleeps, cuts bool) {
	f.nodes.mu.Lock()
	request, reading, cuts := u.request, u.reading, u.cuts
	f.nodes.mu.Unlock()
	if !f.threads.Visible(u.thread) { // see proxy.go
		return u.done.Load() || !cuts || u.locked && f.seeking(), u.locked || u.slow.Load(), cuts
	}
	if u.done.Load() || u.thread == ctx.Thread { // a reader goes on after its READ
		return u.done.Load() || !reading || request != ctx.Number, true, cuts
	}
	inFlight := request != 0 && f.kernel.InFlight(request)
	if inFlight && !reading {
		return false, u.slow.Load(), cuts
	}
	now := f.threads.Activity(u.thread)
	if now.Blocked() == procfs.Yes && now.WaitsForPage() != procfs.No || inFlight && now.Idle() == procfs.Yes {
		*first = procfs.Activity{}
		return !cuts && f.threads.CopiesNoPage(u.thread, u.unannounced) == procfs.Yes, true, cuts
	}
	if now.Idle() == procfs.Yes && f.now().Sub(began) < retryPatience && f.mayHaveSentRead(u, request) {
		return false, false, cuts
	}
	*first = cmp.Or(*first, now)
	return now.ProgressedSince(*first) == procfs.Yes, false, cuts
}

// mayHaveSentRead reports whether a user that has been seen idle may only be waiting for a READ that the mount has
// yet to see. One that asks for the size again has ended its call.
func (f cachedFile) mayHaveSentRead(u *user, request uint64) bool {
	asks, sent := false, false
	check := func(n *nodeState) {
		asks = n.pages.readers == 0 || slices.ContainsFunc(n.pages.queries, func(q *Request) bool { return q.Thread == u.thread })
		sent = u.request != request
	}
	if f.nodes.with(f.node, check); asks {
		return false
	}
	sleeps := f.threads.SleepsInRead(u.thread, f.device, f.Inode(f.node).Slot())
	f.nodes.with(f.node, check)
	return sleeps || sent
}

// Ways to treat a user that sleeps for a page.

func waitOnPage(bool) error { return nil }
func skipOnPage(bool) error { return errSkip }
func failOnPage(bool) error { return errOnPage }

// failIfStuck first waits, because the page may be locked for a READ, which may have yet to arrive.
func (f cachedFile) failIfStuck() func(bool) error {
	began := f.now()
	return func(bool) error {
		if f.now().Sub(began) > retryPatience {
			return errOnPage
		}
		return nil
	}
}

// onlyCutters leaves readers: such a reader holds no page before the one that it waits for.
func onlyCutters(onPage func(bool) error) func(bool) error {
	return func(cuts bool) error {
		if !cuts {
			return errSkip
		}
		return onPage(cuts)
	}
}
