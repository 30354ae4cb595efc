package coherence

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/fstypes"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// modelFile is the cluster's side of one file: its contents with their history, and this mount's
// lease. It behaves as package client does.
type modelFile struct {
	File
	Leases
	*schedule
	t       *testing.T
	fail    func(format string, args ...any)
	tracker *Tracker
	shared  bool // for WriteShared
	resumes bool // the master answers reads between the loss of a lease and the Welcome
	chmods  bool // see scenario
	denials bool // a recall overtakes some grants
	private bool // the other client has the file open only for each change
	repeats bool // some writes find another size than they expect
	inPlace bool // the file is too large for a history of its contents, and does not grow

	history [][]byte    // every state; the last is the present one
	known   client.Attr // when the last lease ended

	lease       client.LeaseGeneration // 0: none
	generations client.LeaseGeneration
	exclusive   bool
	pins        int
	recall      chan struct{} // during a recall; closed once a writer waits for it
	sealed      bool          // the recall takes no more mapped writes
	suspended   bool          // a Hello is unanswered
	elsewhere   bool          // another client has the lease, or waits for it
}

func (f *modelFile) check(err error) {
	if err != nil {
		f.t.Errorf("seed %d: %v", f.seed, err)
	}
}

// The unexported methods need mu unless they lock it.

func (f *modelFile) data() []byte { return f.history[len(f.history)-1] }

func (f *modelFile) attr() client.Attr {
	attr := client.Attr{Inode: modelNode, Mode: unix.S_IFREG, Nlink: 1, Size: uint64(len(f.data())), Change: uint64(len(f.history))}
	if f.chmods {
		attr.Mode |= uint32(attr.Change % 0o1000)
	}
	if attr.Mtime = time.Unix(int64(attr.Change), 0); f.lease != 0 {
		fstypes.SetLease(&attr, f.lease)
	}
	return attr
}

func (f *modelFile) put(off uint64, p []byte) {
	if f.inPlace {
		copy(f.data()[off:], p)
		f.history = append(f.history, f.data())
		return
	}
	next := append(slices.Clone(f.data()), make([]byte, max(0, int(off)+len(p)-len(f.data())))...)
	copy(next[off:], p)
	f.history = append(f.history, next)
}

func (f *modelFile) cutTo(size uint64) { f.history = append(f.history, f.data()[:size]) }

func (f *modelFile) share() {
	if f.until(func() bool { return f.lease != 0 || !f.elsewhere }); f.lease == 0 {
		f.generations++
		f.lease = f.generations
	}
}

// shareOrSuspended is share for a request that the master also answers while the session resumes.
func (f *modelFile) shareOrSuspended() {
	if !f.suspended {
		f.share()
	}
}

// exclusively locks mu and runs fn under the exclusive lease.
func (f *modelFile) exclusively(mapped bool, fn func()) {
	f.delay(1)
	f.locked(func() {
		f.until(func() bool {
			if f.recall != nil && !(mapped && f.exclusive && !f.sealed) {
				if !syncx.IsClosed(f.recall) {
					close(f.recall)
				}
				return false
			}
			return f.lease != 0 || !f.elsewhere
		})
		f.share()
		f.exclusive = true
		f.pins++
		fn()
		f.pins--
	})
}

// changeElsewhere runs another client's change. If lost is set, the lease ends without a recall.
func (f *modelFile) changeElsewhere(lost bool, change func()) {
	f.elsewhere = true
	switch {
	case f.lease == 0:
	case lost && !f.exclusive:
		f.lease, f.suspended = 0, f.resumes
		f.known = f.attr()
		if f.unlocked(func() { f.tracker.Discard(f.t.Context(), modelNode) }); f.suspended {
			f.unlocked(func() { f.delay(2) })
			f.suspended = false
		}
	default:
		var resume func()
		blocked := make(chan struct{})
		f.recall = blocked
		f.unlocked(func() { resume = f.tracker.Revoke(f.t.Context(), modelNode, blocked) })
		f.sealed = true
		f.until(func() bool { return f.pins == 0 })
		f.lease, f.exclusive, f.recall, f.sealed = 0, false, nil, false
		f.known = f.attr()
		f.unlocked(resume)
	}
	f.unlocked(func() { f.delay(2) })
	change()
	f.elsewhere = false
}

func (f *modelFile) truncate(size uint64) (attr client.Attr) {
	f.exclusively(true, func() {
		f.cutTo(size)
		attr = f.attr()
	})
	return attr
}

func (*modelFile) Root() proto.InodeID     { return proto.RootInode }
func (*modelFile) CacheTTL() time.Duration { return 0 }
func (*modelFile) Written(proto.InodeID)   {}
func (*modelFile) KeepCache() bool         { return true }
func (f *modelFile) WriteShared() bool     { return f.shared }

func (f *modelFile) Attr() (attr client.Attr) {
	f.locked(func() { attr = either(f.lease == 0 && f.known.Change > 0, f.known, f.attr()) })
	return attr
}

func (f *modelFile) GetAttr(context.Context, proto.InodeID) (attr client.Attr, _ error) {
	f.locked(func() {
		f.share()
		attr = f.attr()
	})
	f.delay(3)
	return attr, nil
}

func (f *modelFile) AttrTTL(attr *client.Attr) time.Duration {
	if f.KeepsPages(modelNode) && attr.Change == f.Attr().Change {
		return time.Hour
	}
	return 0
}

func (f *modelFile) KeepsPages(proto.InodeID) (keeps bool) {
	f.locked(func() { keeps = f.lease != 0 && f.recall == nil })
	return keeps
}

func (f *modelFile) OwnsPages(_ proto.InodeID, lease client.LeaseGeneration) (owns bool) {
	f.locked(func() { owns = f.exclusive && !f.sealed && f.lease == lease })
	return owns
}

func (f *modelFile) OwnPages(context.Context, proto.InodeID) error {
	f.exclusively(true, func() {})
	return nil
}

func (f *modelFile) Private(proto.InodeID) bool { return f.private }

func (f *modelFile) Generation() (lease client.LeaseGeneration) {
	f.locked(func() { lease = f.lease })
	return lease
}

func (f *modelFile) LeasePages(context.Context, proto.InodeID) (lease client.LeaseGeneration, recovered func(context.Context) error, _ error) {
	f.locked(func() {
		if f.shareOrSuspended(); f.suspended {
			recovered = f.awaitSession
		}
		if lease = f.lease; f.denials && time.Now().UnixNano()%3 == 0 {
			lease = 0
		}
	})
	return lease, recovered, nil
}

func (f *modelFile) awaitSession(context.Context) error {
	f.locked(func() { f.until(func() bool { return !f.suspended }) })
	return nil
}

func (f *modelFile) ReadAtContext(_ context.Context, p []byte, off int64) (n int, err error) {
	f.locked(func() {
		f.shareOrSuspended()
		n, err = bytes.NewReader(f.data()).ReadAt(p, off)
	})
	f.delay(4)
	return n, err
}

func (f *modelFile) ReadWithin(ctx context.Context, p []byte, off, _ int64) (int, error) {
	return f.ReadAtContext(ctx, p, off)
}

func (f *modelFile) PlaceAt(_ context.Context, p []byte, off int64) (int, error) {
	f.exclusively(false, func() { f.put(uint64(off), p) })
	return len(p), nil
}

func (f *modelFile) AppendContext(_ context.Context, p []byte, found func(int64)) (int, error) {
	if f.repeats && time.Now().UnixNano()%4 == 0 {
		f.delay(7)
		return 0, hooks.ErrResized
	}
	f.exclusively(false, func() {
		f.unlocked(func() { found(int64(len(f.data()))) })
		f.put(uint64(len(f.data())), p)
	})
	return len(p), nil
}

func (f *modelFile) AppendPinned(ctx context.Context, p []byte, found func(int64)) (int, error) {
	return f.AppendContext(ctx, p, found)
}

// PinLease needs to do nothing, because the model makes one change at a time.
func (*modelFile) PinLease(context.Context) (func(), error) { return func() {}, nil }

func (f *modelFile) MergeMappedAt(_ context.Context, off int64, merge func(client.LeaseGeneration) ([]byte, error)) (err error) {
	f.exclusively(true, func() {
		var p []byte
		lease := f.lease
		if f.unlocked(func() { p, err = merge(lease) }); err == nil && len(p) > 0 {
			if f.put(uint64(off), p); bytes.IndexByte(p, 0) >= 0 && !f.inPlace {
				f.fail("a write-back stores a zero at %d", int(off)+bytes.IndexByte(p, 0))
			}
		}
	})
	return err
}
