package client

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync"
	"time"

	protobuf "google.golang.org/protobuf/proto"

	"github.com/distrifs/distrifs/client/internal/filelock"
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

// Succession lets a client outlive its process, for the restarts of distrifs-mount. Its store comes
// from an internal package, so it is of no use to other programs.
//
// The first process calls Connect. A later one calls Inherit, then InheritFile and InheritDir for each
// handle, and then Resume. To be replaced without loss, a process calls Leave, stops all calls, and
// calls HandOver.
type Succession struct {
	c      *Client
	master string
	store  *succession.Store

	crashed  bool               // the previous process
	complete bool               // see Complete
	lost     []*pb.ChangeBehind // of its operations, those that cannot be recovered

	mu      sync.Mutex // a leaf
	session succession.Session
	fenced  func() // may be nil
}

// NewSuccession returns the succession of a client that has not started.
func NewSuccession(master string, opts Options, store *succession.Store) (*Succession, error) {
	s := &Succession{master: master, store: store}
	var err error
	if s.session, err = store.Session.Load(); err != nil {
		return nil, err
	}
	contact := s.session.Contact
	dial.Names.Inherit(contact.Hosts)
	if contact.CredentialsKnown {
		opts.previous = &auth.Saved{Path: contact.CredentialsPath, Text: contact.Credentials}
	}
	if s.c, err = build(master, opts, s.welcomed); err != nil {
		return nil, err
	}
	s.c.conn.Remember(leader.Group{Cluster: contact.Cluster, Addresses: contact.Masters}, s.recordMasters)
	s.c.opts.source.SaveWith(s.recordCredentials)
	s.c.queue.Keep(store)
	s.c.files.Keep(store)
	s.c.locks.Keep(store.Locks, func() {
		s.mu.Lock()
		fenced := s.fenced
		if s.mu.Unlock(); fenced != nil {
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
	s.c.files.ObserveFlushes(begin)
}

// Client returns the client.
func (s *Succession) Client() *Client { return s.c }

func (s *Succession) welcomed(w *pb.Welcome) {
	s.c.queue.SetSession(w.Session)
	hosts := dial.Names.Answers(s.c.conn.Addresses())
	s.record(func() {
		s.session.Contact.Hosts = hosts
		s.session.Welcome, _ = protobuf.Marshal(w) // it was just decoded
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
		s.c.opts.Logger.Error("cannot record the session", "error", err)
	}
}

// SaveLimits keeps the mount's limits for its successors.
func (s *Succession) SaveLimits(limits []uint64) { s.record(func() { s.session.Limits = limits }) }

// Connect is Dial.
func (s *Succession) Connect(ctx context.Context) error {
	err := s.c.connect(ctx, s.master)
	if err == nil {
		err = s.takeClaim(ctx)
	}
	if err == nil {
		s.record(func() { s.session.Root = uint64(s.c.root) })
	}
	return err
}

// Inherit takes over from the previous process, without waiting for the master. With a handover the
// client continues its session. Without one, it has that session expired, keeps its locks, and
// recovers what it can.
func (s *Succession) Inherit(from *succession.Handover) error {
	c, w := s.c, &pb.Welcome{}
	if err := protobuf.Unmarshal(s.session.Welcome, w); err != nil {
		return err
	}
	c.root = proto.InodeID(s.session.Root)
	c.claim.Inherit(c.root)
	c.adoptExport(w.Export)
	c.cache.Established(w, time.Time{}, false) // its settings; no lease is valid
	if s.crashed, s.complete = from == nil, s.session.Complete; !s.complete {
		s.store.Owners.Clear()
	}
	if !s.complete || !s.crashed {
		s.store.Locks.Clear()
		s.store.Bases.Clear()
	}
	if s.crashed {
		c.locks.Recover()
		var pending session.Pending
		pending, s.lost = c.queue.Inherit(w.Session)
		return c.sessions.Replace(w, pending, s.session.Nonce, s.store.FirstNumber())
	}
	c.queue.Continue(from.Sequence)
	c.locks.Import(from)
	return c.sessions.Continue(w, s.store.FirstNumber())
}

// Complete reports whether the previous process kept its locks in the store, as 0.3.0 did not.
func (s *Succession) Complete() bool { return s.complete }

// Completed is called once the store has all that a handover has brought.
func (s *Succession) Completed() { s.record(func() { s.session.Complete = true }) }

// WritingBack makes other clients wait for locks on the files that are locked or open for writing
// here, until done is called. It precedes Resume.
func (s *Succession) WritingBack() (done func()) { return s.c.sessions.WritingBack() }

// InheritFile returns a file that the previous process had open. Load precedes all calls on it except
// reads, flushes and Close.
func (s *Succession) InheritFile(ino proto.InodeID, cred Cred, flags uint32, owners []succession.Owner, marks uint64) *File {
	c := s.c
	c.addWriter(ino, flags)
	c.sessions.InheritOpen(ino)
	f := &File{c: c, h: c.files.Inherit(ino, c.effective(cred), flags)}
	f.h.InheritLockMarks(marks)
	for _, o := range owners {
		f.h.AddOwner(filelock.Owner(o))
	}
	return f
}

// InheritDir is InheritFile for a directory. CloseDir ends it.
func (s *Succession) InheritDir(ino proto.InodeID) {
	s.c.files.OpenDir(ino)
	s.c.sessions.InheritOpen(ino)
}

// Resume starts the client. The leases of the previous process stand until invalidate has emptied
// the caller's caches, and calls wait meanwhile.
func (s *Succession) Resume(invalidate func(context.Context)) {
	s.c.queue.ReportLost(s.c.files, s.lost, writeback.ErrCrashed)
	s.c.cache.DiscardInherited(invalidate, s.crashed)
	s.c.start()
}

// Load fetches the attributes of an inherited file.
func (s *Succession) Load(ctx context.Context, f *File) error {
	_, err := f.h.Size(ctx)
	return err
}

// Saved reports whether a file is known to have no data that a crash would take.
func (s *Succession) Saved(f *File) bool { return f.h.Saved() }

// OwesError reports whether a file has yet to report a failed write.
func (s *Succession) OwesError(f *File) bool { return f.h.OwesError() }

// LockMarks describes the locks of a file, for InheritFile.
func (s *Succession) LockMarks(f *File) uint64 { return f.h.LockMarks() }

// Owners lists who has requested locks through a file.
func (s *Succession) Owners(f *File) (owners []succession.Owner) {
	for _, o := range f.h.Owners() {
		owners = append(owners, succession.Owner(o))
	}
	return owners
}

// Leave does the part of a handover that can overlap with calls: it writes back, and empties the
// caller's caches. They get no more attributes or entries until Stay.
func (s *Succession) Leave(ctx context.Context) error {
	if _, err := s.c.sessions.Await(ctx, true); err != nil {
		return err
	}
	return errors.Join(s.c.cache.Leave(ctx), s.c.files.FlushAll(ctx))
}

// Stay undoes Leave.
func (s *Succession) Stay() { s.c.cache.Stay() }

// HandOver leaves nothing that depends on this process, which must make no further call and exit. It
// changes nothing that keeps the client from going on instead.
func (s *Succession) HandOver(ctx context.Context, to *succession.Handover) error {
	c := s.c
	current, err := c.sessions.Await(ctx, true)
	if err != nil {
		return err
	}
	if err := c.files.Settle(ctx); err != nil {
		return err
	}
	for _, l := range c.locks.All() {
		if err := c.cache.HandOverLocks(ctx, proto.InodeID(l.Inode)); err != nil {
			return err
		}
	}
	c.locks.Export(to)
	if err := c.queue.Drain(ctx); err != nil {
		return err
	}
	c.releaseAll(ctx) // a late Release would undo an open of the successor
	var drained bool
	to.Sequence, drained = c.queue.Sequence()
	switch {
	case ctx.Err() != nil:
		return wire.Interrupted(ctx, "release closed files")
	case current.Expired():
		return proto.E(proto.Busy, "hand over the session", "", "it has just expired")
	case c.locker.Busy():
		return proto.E(proto.Busy, "hand over the session", "", "the master has not answered a lock request")
	case !drained || c.sessions.AnyClosed():
		return proto.E(proto.Busy, "hand over the session", "", "the master has not confirmed all changes and closes")
	}
	return nil
}
