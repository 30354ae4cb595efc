package hooks

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/internal/filelock"
	"github.com/distrifs/distrifs/client/internal/parts"
	"github.com/distrifs/distrifs/client/internal/session"
	"github.com/distrifs/distrifs/client/internal/wire"
	"github.com/distrifs/distrifs/client/internal/writeback"
	"github.com/distrifs/distrifs/internal/auth"
	"github.com/distrifs/distrifs/internal/dial"
	"github.com/distrifs/distrifs/internal/leader"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Succession lets a client outlive its process, for the restarts of distrifs-mount.
//
// The first process calls Connect. A later one calls Inherit, then InheritFile and InheritDir for each
// handle, and then Resume. To be replaced without loss, a process calls Leave, stops all calls, and
// calls HandOver.
type Succession struct {
	client *client.Client
	c      *clientParts
	master string
	store  *succession.Store

	crashed bool               // the previous process
	lost    []*pb.ChangeBehind // of its operations, those that cannot be recovered

	mu      sync.Mutex // a leaf
	session succession.Session
	fenced  func() // may be nil
}

// NewSuccession returns the succession of a client that has not started.
func NewSuccession(master string, opts client.Options, store *succession.Store) (*Succession, error) {
	s := &Succession{master: master, store: store}
	var err error
	if s.session, err = store.Session.Load(); err != nil {
		return nil, err
	}
	contact := s.session.Contact
	dial.Names.Inherit(contact.Hosts)
	hidden := parts.Of(&opts)
	hidden.Unstarted, hidden.Welcomed = true, s.welcomed
	if contact.CredentialsKnown {
		hidden.Previous = &auth.Saved{Path: contact.CredentialsPath, Text: contact.Credentials}
	}
	if s.client, err = client.Dial(context.Background(), master, opts); err != nil {
		return nil, err
	}
	s.c = parts.Of(s.client)
	s.c.Conn.Remember(leader.Group{Cluster: contact.Cluster, Addresses: contact.Masters}, s.recordMasters)
	s.c.Source.SaveWith(s.recordCredentials)
	s.c.Queue.Keep(store)
	s.c.Files.Keep(store)
	s.c.Locks.Keep(store.Locks, func() {
		s.mu.Lock()
		fenced := s.fenced
		s.mu.Unlock()
		if fenced != nil {
			fenced()
		}
	})
	return s, nil
}

// OnFenced sets a function to call when lost locks may have changed the result of LockMarks.
func (s *Succession) OnFenced(fenced func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fenced = fenced
}

// OnFlush sets a function to call before each flush of a file, whatever its cause. Its result, unless
// nil, is called once the writes before would survive a crash, and before anybody learns of that.
func (s *Succession) OnFlush(begin func(proto.InodeID) (saved func())) {
	s.c.Files.ObserveFlushes(begin)
}

// Client returns the client.
func (s *Succession) Client() *client.Client { return s.client }

func (s *Succession) welcomed(w *pb.Welcome) {
	s.c.Queue.SetSession(w.Session)
	hosts := dial.Names.Answers(s.c.Conn.Addresses())
	s.record(func() {
		s.session.Contact.Hosts = hosts
		s.session.Welcome, _ = proto.Marshal(w) // it was just decoded
		s.session.Nonce, s.session.Complete = rand.Uint64(), true
	})
}

func (s *Succession) recordMasters(group leader.Group) {
	s.record(func() { s.session.Contact.Cluster, s.session.Contact.Masters = group.Cluster, group.Addresses })
}

func (s *Succession) recordCredentials(saved auth.Saved) {
	s.record(func() {
		contact := &s.session.Contact
		contact.CredentialsKnown, contact.CredentialsPath, contact.Credentials = true, saved.Path, saved.Text
	})
}

func (s *Succession) record(change func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change()
	if err := s.store.Session.Store(s.session); err != nil {
		s.c.Logger.Error("cannot record the session", "error", err)
	}
}

// SaveLimits keeps the mount's limits for its successors.
func (s *Succession) SaveLimits(limits []uint64) { s.record(func() { s.session.Limits = limits }) }

// Claim makes Connect fail with Conflict while a client of another node has claimed the root. If this
// client's session expires and another node claims the root, the client ends without writing anything
// more, and calls lost. The process must then exit. Claim precedes Connect or Inherit.
func (s *Succession) Claim(node string, lost func(error)) { s.c.Claim(node, lost) }

// Connect starts the client and waits for its first session. If that fails, the client is closed.
func (s *Succession) Connect(ctx context.Context) error {
	err := s.c.Connect(ctx, s.master)
	if err == nil {
		s.record(func() { s.session.Root = uint64(s.client.Root()) })
	}
	return err
}

// Inherit takes over from the previous process, without waiting for the master. With a handover the
// client continues its session. Without one, it has that session expired, keeps its locks, and
// recovers what it can.
func (s *Succession) Inherit(from *succession.Handover) error {
	if err := s.session.CheckRelease(); err != nil {
		return err
	}
	c, w := s.c, &pb.Welcome{}
	if err := proto.UnmarshalReply(s.session.Welcome, w); err != nil {
		return err
	}
	c.InheritRoot(proto.InodeID(s.session.Root), w.Export)
	c.Cache.Established(w, time.Time{}, false) // its settings; no lease is valid
	if s.crashed = from == nil; !s.crashed {
		s.store.Locks.Clear()
		s.store.Bases.Clear()
	}
	if s.crashed {
		c.Locks.Recover()
		var pending session.Pending
		pending, s.lost = c.Queue.Inherit(w.Session)
		return c.Sessions.Replace(w, pending, s.session.Nonce, s.store.FirstNumber())
	}
	c.Queue.Continue(from.Sequence)
	c.Locks.Import(from)
	return c.Sessions.Continue(w, s.store.FirstNumber())
}

// WritingBack makes other clients wait to lock or change the files that are locked or open for writing
// here, until done is called. It precedes Resume.
func (s *Succession) WritingBack() (done func()) { return s.c.Sessions.WritingBack() }

// InheritFile returns a file that the previous process had open. Load precedes all calls on it except
// reads, flushes and Close.
func (s *Succession) InheritFile(ino proto.InodeID, cred client.Cred, flags uint32, owners []succession.Owner, marks uint64) *client.File {
	f := s.c.InheritFile(ino, cred, flags)
	s.c.Handle(f).InheritLockMarks(marks)
	for _, o := range owners {
		s.c.Handle(f).AddOwner(filelock.Owner(o))
	}
	return f
}

// InheritLock is InheritFile for a file that served only for one owner's lock. If the previous process
// has relied on a lock that is gone, the file is fenced.
func (s *Succession) InheritLock(ino proto.InodeID, owner succession.Owner, granted bool) *client.File {
	var marks uint64
	if granted && !s.c.Locks.Has(ino, filelock.Owner(owner)) {
		marks = succession.MarkLockLost
	}
	return s.InheritFile(ino, client.Cred{}, 0, []succession.Owner{owner}, marks)
}

// InheritDir is InheritFile for a directory. CloseDir ends it.
func (s *Succession) InheritDir(ino proto.InodeID) {
	s.c.Files.OpenDir(ino)
	s.c.Sessions.InheritOpen(ino)
}

// Resume starts the client. The leases of the previous process stand until invalidate has emptied
// the caller's caches, and calls wait meanwhile.
func (s *Succession) Resume(invalidate func(context.Context)) {
	s.c.Queue.ReportLost(s.c.Files, s.lost, writeback.ErrCrashed)
	s.c.Cache.DiscardInherited(invalidate, s.crashed)
	s.c.Start()
}

// Load fetches the attributes of an inherited file.
func (s *Succession) Load(ctx context.Context, f *client.File) error {
	_, err := s.c.Handle(f).Size(ctx)
	return err
}

// Saved reports whether a file is known to have no data that a crash would take.
func (s *Succession) Saved(f *client.File) bool { return s.c.Handle(f).Saved() }

// OwesError reports whether a file has yet to report a failed write.
func (s *Succession) OwesError(f *client.File) bool { return s.c.Handle(f).OwesError() }

// LockMarks describes the locks of a file, for InheritFile.
func (s *Succession) LockMarks(f *client.File) uint64 { return s.c.Handle(f).LockMarks() }

// Owners lists who has requested locks through a file.
func (s *Succession) Owners(f *client.File) (owners []succession.Owner) {
	for _, o := range s.c.Handle(f).Owners() {
		owners = append(owners, succession.Owner(o))
	}
	return owners
}

// Leave does the part of a handover that can overlap with calls: it writes back, and empties the
// caller's caches. They get no more attributes or entries until Stay.
func (s *Succession) Leave(ctx context.Context) error {
	if _, err := s.c.Sessions.Await(ctx, true); err != nil {
		return err
	}
	return errors.Join(s.c.Cache.Leave(ctx), s.c.Files.FlushAll(ctx))
}

// Stay undoes Leave.
func (s *Succession) Stay() { s.c.Cache.Stay() }

// HandOver leaves nothing that depends on this process, which must make no further call and exit. It
// changes nothing that keeps the client from going on instead.
func (s *Succession) HandOver(ctx context.Context, to *succession.Handover) error {
	c := s.c
	current, err := c.Sessions.Await(ctx, true)
	if err != nil {
		return err
	}
	if err := c.Files.Settle(ctx); err != nil {
		return err
	}
	for _, l := range c.Locks.All() {
		if err := c.Cache.HandOverLocks(ctx, proto.InodeID(l.Inode)); err != nil {
			return err
		}
	}
	c.Locks.Export(to)
	if err := c.Queue.Drain(ctx); err != nil {
		return err
	}
	c.ReleaseAll(ctx) // a late Release would undo an open of the successor
	var drained bool
	to.Sequence, drained = c.Queue.Sequence()
	switch {
	case ctx.Err() != nil:
		return wire.Interrupted(ctx, "release closed files")
	case current.Expired():
		return proto.E(proto.Busy, "hand over the session", "", "it has just expired")
	case c.Locker.Busy():
		return proto.E(proto.Busy, "hand over the session", "", "the master has not answered a lock request")
	case !drained || c.Sessions.AnyClosed():
		return proto.E(proto.Busy, "hand over the session", "", "the master has not confirmed all changes and closes")
	}
	return nil
}
