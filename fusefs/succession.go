package fusefs

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/client/hooks"
	"github.com/distrifs/distrifs/fusefs/internal/backend"
	"github.com/distrifs/distrifs/fusefs/internal/coherence"
	"github.com/distrifs/distrifs/fusefs/internal/limit"
	"github.com/distrifs/distrifs/fusefs/internal/mountpoint"
	"github.com/distrifs/distrifs/fusefs/internal/procfs"
	"github.com/distrifs/distrifs/fusefs/internal/transport"
	"github.com/distrifs/distrifs/internal/succession"
	"github.com/distrifs/distrifs/internal/syncx"
	"github.com/distrifs/distrifs/proto"
)

// Succession lets a mount outlive its process, for distrifs-mount. Its store comes from an internal
// package, so it is of no use to other programs.
type Succession struct {
	Client *hooks.Succession
	Store  *succession.Store
	// Restart starts a successor, and returns only if that fails.
	Restart func(context.Context) error
	// Program describes this process to whoever asked its predecessor to restart.
	Program string

	fs     *fileSystem
	device *transport.Device
}

// Mount is the function Mount for the first process. deposit gets the FUSE device.
func (k *Succession) Mount(dir string, opts Options, deposit func(device int) error) (*Server, error) {
	s, fd, err := attach(backendOf(k.Client.Client(), &opts), dir, &opts)
	if err != nil {
		return nil, err
	}
	registerCrashes(opts.Metrics, 0)
	opts.idmapped = opts.idmapped || suitsIDMaps(&opts, s.device)
	offered, err := s.connect(fd, &opts, k.Store)
	if err == nil {
		k.keep(s, nil)
		err = errors.Join(deposit(fd), k.Store.Kernel.Store(succession.Kernel{
			Mountpoint: s.mountpoint, Device: s.device, PIDNamespace: pidNamespace(), Init: offered.Request, InitReply: offered.Reply,
			LiveNumbers: s.fs.liveNumbers, Quirks: s.quirks,
		}))
	}
	if err != nil {
		return nil, s.abandon(err)
	}
	s.serve(&opts)
	return s, nil
}

// CheckKernel fails if this program could not take over a mount.
func (*Succession) CheckKernel(kernel succession.Kernel, opts Options) error {
	opts.setDefaults()
	opts.idmapped = allowsIDMaps(kernel.InitReply)
	return transport.CheckInit(kernel, fuseOptions(&opts))
}

// Inherit serves the mount of a predecessor, which has crashed unless it left a handover. It calls
// begin before it acts. It does not wait for the master.
func (k *Succession) Inherit(fd int, from *succession.Handover, opts Options, begin func()) (*Server, error) {
	kernel, err := k.Store.Kernel.Load()
	if err == nil && from == nil {
		kernel.Crashes++
		err = k.Store.Kernel.Store(kernel)
	}
	if err == nil {
		err = k.Client.Inherit(from)
	}
	if err != nil {
		return nil, err
	}
	opts.idmapped = allowsIDMaps(kernel.InitReply)
	threads := procfs.NewThreads
	if kernel.PIDNamespace != pidNamespace() {
		threads = procfs.Hidden
	}
	s := newServer(backendOf(k.Client.Client(), &opts), threads, kernel.Mountpoint, &opts)
	s.device, s.fs.liveNumbers = kernel.Device, kernel.LiveNumbers
	if s.quirks = kernel.Quirks; !s.quirks.Probed { // a temporary directory might be on this mount
		s.quirks = findQuirks(mountpoint.Private, opts.Logger)
	}
	registerCrashes(opts.Metrics, kernel.Crashes)
	if err := s.open(fd, &opts, k.Store); err != nil {
		return nil, err
	}
	offered, unanswered, err := s.kernel.Inherit(kernel, from == nil)
	if err != nil {
		return nil, err
	}
	s.adopt(offered, &opts)
	k.keep(s, from)
	s.fs.restart.unanswered, s.fs.restart.crashed = unanswered, from == nil
	k.inheritHandles(from, unanswered)
	invalidate := s.fs.caches.InheritFiles(from)
	begin() // discards the handover
	k.saveMappings()
	k.Client.Resume(func(ctx context.Context) {
		defer s.fs.limits.Suspend()() // other clients wait for the leases meanwhile
		s.kernel.AwaitRetrieved()
		invalidate(ctx)
	})
	k.pollDirLocks(from)
	s.fs.syncs.toldRoot.Store(s.fs.syncs.failures.Add(s.fs.marker.losses.count())) // it has its own record of them
	s.serve(&opts)
	close(s.fs.restart.serving)
	return s, nil
}

// saveMappings starts to write back what programs stored to mappings under a predecessor. Its leases
// no longer make other clients wait for that, so the master holds back their writes and locks instead.
func (k *Succession) saveMappings() {
	s, mappable, damaged := k.fs, map[uint64]*fileHandle{}, false
	for _, h := range s.files.all() {
		if h.mappable() {
			mappable[h.node], damaged = h, damaged || h.marks.broken
		}
	}
	s.caches.ResumeWriteBacks(func(node uint64) (*coherence.Handle, func() error) {
		h := mappable[node]
		if h == nil {
			return nil, nil
		}
		return h.caches, func() error {
			return s.beforeWrite(context.Background(), h, &fuse.WriteIn{WriteFlags: fuse.WRITE_CACHE}, 0)
		}
	}, s.lostStores)
	if len(mappable) == 0 {
		return
	}
	if damaged && s.restart.crashed {
		s.indexes.suspectAll()
	}
	done := k.Client.WritingBack()
	go func() {
		defer done()
		defer s.limits.Suspend()()
		k.device.AwaitRetrieved()
		syncx.Each(slices.Collect(maps.Keys(mappable)), parallelWriteBacks, func(_ int, node uint64) {
			s.caches.DropInherited(node)
			if err := s.repairIndex(node); err != nil {
				s.log.Error("cannot invalidate the index of an SQLite log", "inode", s.inode(node), "error", err)
			}
		})
	}()
}

const parallelWriteBacks = 16

func (k *Succession) keep(s *Server, from *succession.Handover) {
	fs := s.fs
	k.fs, k.device = fs, s.kernel
	fs.caches.Keep(k.Store, from)
	fs.files.last, fs.dirs.last = k.Store.FirstNumber(), k.Store.FirstNumber()
	fs.marker = marker{handles: k.Store.Handles, owners: k.Store.Owners, client: k.Client, unsaved: map[proto.InodeID][]*fileHandle{}}
	k.Client.OnFlush(fs.marker.flushing)
	fs.marker.losses.keep(k.Store.Lost, fs.log)
	k.Client.OnFenced(func() {
		for _, h := range fs.files.all() {
			fs.marker.locksChanged(h)
		}
	})
	fs.saveLimits = func(limits limit.Amounts) { k.Client.SaveLimits(limits[:]) }
	if saved, err := k.Store.Session.Load(); err == nil && len(saved.Limits) >= len(limit.Amounts{}) {
		fs.limits.Set(limit.Amounts(saved.Limits))
	}
	fs.restart = restarter{start: k.Restart, program: k.Program, serving: make(chan struct{})}
}

func (k *Succession) inheritHandles(from *succession.Handover, unanswered map[uint64]bool) {
	s, table := k.fs, k.Store.Handles
	if from == nil {
		from = &succession.Handover{}
	}
	owners := map[uint64][]succession.Ref{}
	for r, handle := range k.Store.Owners.All() {
		owners[handle] = append(owners[handle], r)
	}
	for r, handle := range table.All() {
		switch ino := s.inode(table.Get(r, succession.HandleNode)); {
		case unanswered[table.Get(r, succession.HandleRequest)]: // the kernel never got it
			table.Free(r)
		case table.Get(r, succession.HandleMarks) == succession.MarkDirectory|succession.MarkLocked:
			k.inheritDirLock(ino, r)
		case table.Get(r, succession.HandleMarks)&succession.MarkDirectory != 0:
			k.Client.InheritDir(ino)
			h := s.newDirHandle(ino, k.inheritShare(r))
			h.record = r
			if h.offsets != nil {
				h.offsets.reply = from.Offsets[handle]
			}
			s.dirs.put(handle, h)
			s.dirOpened(ino, handle, 0, h.user, true)
		default:
			s.files.put(handle, k.inheritFile(r, owners[handle], from.Owners[handle]))
		}
	}
}

// inheritShare counts a handle for its user.
func (k *Succession) inheritShare(r succession.Ref) (user uint32) {
	user = uint32(k.Store.Handles.Get(r, succession.HandleFlags) >> succession.UserShift)
	k.fs.handleShares.add(user, 1)
	return user
}

func (k *Succession) inheritFile(r succession.Ref, recorded []succession.Ref, handedOver []succession.Owner) *fileHandle {
	s, table := k.fs, k.Store.Handles
	h := &fileHandle{node: table.Get(r, succession.HandleNode), flags: uint32(table.Get(r, succession.HandleFlags)), user: k.inheritShare(r)}
	bits := table.Get(r, succession.HandleMarks)
	if bits&succession.MarkUnsaved != 0 {
		if s.marker.losses.add(h.node, false); s.asyncClose { // its close may have returned
			hooks.Mount(k.Client.Client()).FailClosed(s.inode(h.node), errLost)
		}
	}
	if bits&(succession.MarkUnsaved|succession.MarkLockLost) != 0 {
		bits = bits&^succession.MarkUnsaved | succession.MarkBroken
		table.Set(r, succession.HandleMarks, bits)
	}
	h.marks.record, h.marks.bits, h.marks.broken = r, bits, bits&succession.MarkBroken != 0
	h.marks.inherited, h.doubts.progress.end = true, math.MaxUint64
	h.marks.unloaded.Store(true)
	records := k.Store.Owners
	for _, o := range recorded {
		h.lockers.put(succession.Owner{ID: records.Get(o, succession.OwnerID), Flock: records.Get(o, succession.OwnerFlock) != 0}, o)
	}
	s.ownerShares.add(h.user, len(h.lockers.owners))
	for _, owner := range handedOver {
		h.addOwner(s, table.Get(r, succession.Key), owner)
	}
	owners := h.lockers.list()
	h.file = k.Client.InheritFile(s.inode(h.node), backend.Privileged, h.flags, owners, bits)
	h.caches = s.caches.InheritHandle(h.node, h.file, h.flags, uint32(table.Get(r, succession.HandleReplyFlags)))
	if bits&succession.MarkWALIndex != 0 {
		s.addIndex(h, uint32(bits>>succession.MarkProcessShift))
	}
	if len(owners) > 0 {
		h.lockModes.Store(1<<client.LockShared | 1<<client.LockExclusive)
	}
	return h
}

// Losses reports data that a crash has taken, if no program has been told. Call it after the unmount.
func (k *Succession) Losses() error { return k.fs.marker.losses.takeAll() }

// A handover is tried in pauses of firstPause. If requests or the write-back take longer every time,
// the pauses grow, so that a slow mount can be restarted too.
const (
	firstPause   = 600 * time.Millisecond
	shortPauses  = 5
	lastPause    = 10 * time.Second
	betweenTries = 100 * time.Millisecond
	leaveTimeout = time.Minute
)

// HandOver brings the mount to rest and passes its state to commit. If that succeeds, no more requests
// are read and the process must exit. Otherwise the mount goes on as before.
func (k *Succession) HandOver(ctx context.Context, commit func(*succession.Handover) error) error {
	defer k.fs.limits.Suspend()() // delayed calls would keep the mount from coming to rest
	k.fs.writeThrough.Store(true)
	err := k.handOver(ctx, commit)
	if err != nil {
		k.fs.writeThrough.Store(false)
		k.Client.Stay()
	}
	return err
}

func (k *Succession) handOver(ctx context.Context, commit func(*succession.Handover) error) error {
	limited, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	if err := k.Client.Leave(limited); err != nil {
		return fmt.Errorf("cannot write back before the handover; check that the servers are running: %w", err)
	}
	for try, pause := 1, firstPause; ; try++ {
		k.fs.caches.AwaitFences(limited)
		k.fs.caches.DropOpenFiles(ctx)
		resume := k.device.Pause()
		to, err := k.rest(ctx, pause)
		if err == nil {
			if err = commit(to); err != nil {
				resume()
			}
			return err
		}
		resume()
		if try >= shortPauses {
			pause *= 2
		}
		if pause > lastPause || ctx.Err() != nil {
			return fmt.Errorf("the mount did not come to rest: %w", err)
		}
		k.fs.log.Info("the mount is not at rest yet; trying the handover again", "cause", err)
		time.Sleep(betweenTries)
	}
}

// rest finishes the requests in progress while no others are read, and collects the state.
func (k *Succession) rest(ctx context.Context, limit time.Duration) (*succession.Handover, error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	s := k.fs
	s.interruptLockWaits()
	s.dirLocks.frozen.Store(false)
	if k.device.Drain(ctx) != nil || s.dirLocks.freeze(ctx) != nil || s.caches.DrainDeferred(ctx) != nil {
		return nil, proto.E(proto.Busy, "finish", "the requests in progress", "they wait for a server or for other requests")
	}
	to := &succession.Handover{Owners: map[uint64][]succession.Owner{}, Offsets: map[uint64][]succession.Offset{}}
	to.Restarting = s.dirLocks.restarting()
	if err := k.Client.HandOver(ctx, to); err != nil {
		return nil, err
	}
	for handle, h := range s.files.all() {
		if s.marker.settle(h); h.lockModes.Load() != 0 {
			to.Owners[handle] = k.Client.Owners(h.clientFile())
		}
	}
	for handle, h := range s.dirs.all() {
		if h.offsets != nil {
			to.Offsets[handle] = slices.Clone(h.offsets.reply)
		}
	}
	return to, s.caches.HandOver(to)
}
