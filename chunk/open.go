package chunk

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// StoreOptions are what a Store is made of.
type StoreOptions struct {
	Dirs   []string // data folders, at least one; made if absent
	FS     disk.FS
	Logger *slog.Logger

	// Boot names the time since the machine was started. If it is the same as at the last
	// start, what had been written then is still there, synced or not. Empty: not known.
	Boot string

	OpenChunks int   // descriptors kept open; 0: 4096
	TableBytes int64 // memory for tables of open chunks; 0: 256 MiB
	Together   int   // chunks of one folder that fall due for a sync at once, and get one for all; 0: 32
}

const (
	defaultOpenChunks = 4096
	defaultTableBytes = 256 << 20
	defaultTogether   = 32

	hangs = 2 * time.Second // what a disk takes no longer than, where another is enough
)

// OpenStore takes the data folders, refusing them with one line when they are in
// use, damaged, of a newer format or do not belong together; nothing is changed
// then. After an unclean stop it checks the replicas that were being written.
func OpenStore(o StoreOptions) (*Store, error) {
	s := &Store{
		log:      o.Logger,
		cache:    cache{maxOpen: cmp.Or(o.OpenChunks, defaultOpenChunks), maxBytes: cmp.Or(o.TableBytes, defaultTableBytes)},
		dirty:    dirtySet{set: map[*replica]struct{}{}},
		together: cmp.Or(o.Together, defaultTogether),
		changes:  newChanges(),
	}
	s.closers.SetLimit(maxClosers)
	err := s.take(o)
	if err == nil {
		err = s.begin(o.Boot)
	}
	if err == nil {
		err = s.scan()
	}
	if err == nil {
		err = s.finishStart()
	}
	if err != nil {
		s.unlockFolders()
		return nil, err
	}
	_ = s.inParallel(func(f *folder) error { f.noteBoot(o.Boot); s.recheckDamage(f); return nil })
	s.loadPosition()
	s.loadMarks()
	s.refresh()
	return s, nil
}

// inParallel runs do for all directories at once, and returns the error of the first that has one.
func (s *Store) inParallel(do func(*folder) error) error {
	errs := make([]error, len(s.folders))
	var group sync.WaitGroup
	for i, f := range s.folders {
		group.Go(func() { errs[i] = do(f) })
	}
	group.Wait()
	return cmp.Or(errs...)
}

// take locks all folders and reads their superblocks, then settles who this
// chunkserver is, and only then changes anything.
func (s *Store) take(o StoreOptions) error {
	if len(o.Dirs) == 0 {
		return proto.E(proto.Invalid, "open data directories", "", "none given")
	}
	var fresh, known []*folder
	for i, dir := range o.Dirs {
		dir = filepath.Clean(dir)
		if slices.ContainsFunc(o.Dirs[:i], func(other string) bool { return filepath.Clean(other) == dir }) {
			return proto.E(proto.Invalid, "open data directory", dir, "given twice")
		}
		f, err := lockFolder(o.FS, dir, o.Logger)
		if err != nil {
			return err
		}
		f.cache = &s.cache
		s.folders = append(s.folders, f)
		found, err := f.load()
		if err != nil {
			return err
		}
		if found {
			known = append(known, f)
		} else {
			fresh = append(fresh, f)
		}
	}
	if err := s.recognize(known); err != nil {
		return err
	}
	for _, f := range fresh {
		if err := f.format(s.instance); err != nil {
			return err
		}
	}
	return nil
}

// recognize finds the chunkserver whose folders these are (L15).
func (s *Store) recognize(known []*folder) error {
	var first *folder // one that has joined a cluster, if any has
	for _, f := range known {
		if first == nil || f.sb.joined() && !first.sb.joined() {
			first = f
		}
	}
	if first == nil {
		s.instance = uuid.New()
		return nil
	}
	s.instance = first.sb.Instance
	for _, f := range known {
		twin := known[slices.IndexFunc(known, func(other *folder) bool { return other.sb.Folder == f.sb.Folder })]
		switch {
		case twin != f:
			return proto.E(proto.InUse, "open data directory", f.path, fmt.Sprintf("it and %s are copies of the same directory; use only the newer one", twin.path))
		case f.sb.joined() && f.sb.Cluster != first.sb.Cluster:
			return proto.E(proto.WrongCluster, "open data directory", f.path, fmt.Sprintf("it belongs to cluster %v, but %s belongs to %v; run a separate chunkserver for each",
				proto.ClusterID(f.sb.Cluster), first.path, proto.ClusterID(first.sb.Cluster)))
		case f.sb.joined() && (f.sb.Node != first.sb.Node || f.sb.Instance != first.sb.Instance):
			return proto.E(proto.InUse, "open data directory", f.path, fmt.Sprintf("it belongs to chunkserver %d, but %s belongs to chunkserver %d; run a separate chunkserver for each",
				f.sb.Node, first.path, first.sb.Node))
		case f.sb.joined() && f.sb.ChunkSize != first.sb.ChunkSize:
			return proto.E(proto.Damaged, "open data directory", f.path, fmt.Sprintf("its chunk size is %d bytes, but that of %s is %d", f.sb.ChunkSize, first.path, first.sb.ChunkSize))
		}
	}
	return nil
}

// begin starts a new incarnation in every folder, durably before it is used.
func (s *Store) begin(boot string) error {
	var now superblock
	for _, f := range s.folders {
		if f.sb.joined() {
			now.Cluster, now.Node, now.ChunkSize = f.sb.Cluster, f.sb.Node, f.sb.ChunkSize
		}
		now.Incarnation = max(now.Incarnation, f.sb.Incarnation)
		now.Epoch = max(now.Epoch, f.sb.Epoch)
	}
	s.incarnation = nextIncarnation(now.Incarnation)
	if err := s.recordStart(now.Incarnation); err != nil {
		return err
	}
	if now.Node != 0 {
		s.membership.Store(&membership{proto.ClusterID(now.Cluster), now.Node, layout(now.ChunkSize), now.Epoch})
	}
	return s.inParallel(func(f *folder) error {
		if f.sb.joined() && !f.sb.Clean {
			f.log.Warn("unclean shutdown; checking the chunks that were being written")
		}
		if err := f.makeDirs(); err != nil {
			return err
		}
		f.makePrivate()
		if err := errors.Join(f.recognizeBoot(boot), f.recognizeCopy(now.Incarnation)); err != nil {
			return f.refuse(err)
		}
		if err := f.index.load(); err != nil {
			return f.refuse(err)
		}
		return f.updateSuperblock(func(sb *superblock) {
			sb.Cluster, sb.Node, sb.ChunkSize, sb.Instance = now.Cluster, now.Node, now.ChunkSize, s.instance
			sb.Incarnation, sb.Epoch, sb.Clean = s.incarnation, now.Epoch, false
		})
	})
}

// finishStart follows the scan, and settles which incarnation the server registers under.
func (s *Store) finishStart() error {
	if err := s.inParallel(func(f *folder) error {
		if err := s.catchUp(f); err != nil && !disk.IsFull(err) {
			return f.refuse(err)
		}
		return nil
	}); err != nil {
		return err
	}
	if saved := s.savedIncarnation(); saved != s.incarnation {
		s.incarnation, s.reused = saved, true
	}
	return nil
}

// nextIncarnation is a start behind one, different from any other.
func nextIncarnation(last uint64) uint64 {
	return uint64(proto.Incarnation(last).Next(uuid.New().ID()))
}

// join takes what the master answered to a registration: the place in its cluster
// for a chunkserver without one, else it must be the same. Durable on return.
//
// Errors: WrongCluster, OldEpoch, Invalid, IO.
func (s *Store) join(cluster proto.ClusterID, node proto.NodeID, chunkSize uint64, epoch proto.Epoch) error {
	s.joining.Lock()
	defer s.joining.Unlock()
	m := s.membership.Load()
	switch {
	case cluster == proto.ClusterID{} || node == 0 || chunkSize > proto.MaxChunkSize || !validCapacity(int64(chunkSize)):
		return proto.E(proto.Invalid, "join", "cluster "+cluster.String(), fmt.Sprintf("the master sent an invalid node ID %d or chunk size %d", node, chunkSize))
	case m != nil && m.cluster != cluster:
		return proto.E(proto.WrongCluster, "register", "with the master of cluster "+cluster.String(), fmt.Sprintf("the data directories belong to cluster %v; use that cluster's master or empty directories", m.cluster))
	case m != nil && (m.node != node || m.layout != layout(chunkSize)):
		return proto.E(proto.Invalid, "register", "with cluster "+cluster.String(), fmt.Sprintf("the master sent node ID %d and chunk size %d, but the data directories have %d and %d", node, chunkSize, m.node, m.layout))
	case m != nil && epoch < m.epoch:
		return oldEpoch(epoch, m.epoch)
	}
	return s.become(&membership{cluster, node, layout(chunkSize), epoch})
}

// obey checks the epoch of an order, and remembers it, durably.
func (s *Store) obey(epoch proto.Epoch) error {
	if m := s.membership.Load(); m != nil && m.epoch == epoch {
		return nil
	}
	s.joining.Lock()
	defer s.joining.Unlock()
	m := s.membership.Load()
	if m == nil {
		return proto.E(proto.Unavailable, "accept command from", "a master", "this chunkserver has not joined a cluster yet")
	}
	if epoch < m.epoch {
		return oldEpoch(epoch, m.epoch)
	}
	return s.become(&membership{m.cluster, m.node, m.layout, epoch})
}

func oldEpoch(epoch, highest proto.Epoch) error {
	return proto.E(proto.OldEpoch, "accept command from", fmt.Sprintf("a master of epoch %d", epoch), fmt.Sprintf("it was superseded by epoch %d", highest))
}

// become has the folders remember a place in the cluster. One that failed is out of service, and one whose disk
// hangs is not waited for when another has remembered. When all have failed it is enough for this process to know:
// no order can change anything there, and what can still be read is needed the more. Needs joining.
func (s *Store) become(m *membership) error {
	results := make(chan error, len(s.folders))
	for _, f := range s.folders {
		go func() { results <- f.remember(m, s.wantsCompact.Load()) }()
	}
	var errs []error
	var enough <-chan time.Time
	for range s.folders {
		select {
		case err := <-results:
			if err != nil {
				errs = append(errs, err)
			} else if enough == nil {
				enough = time.After(hangs)
			}
		case <-enough:
			s.membership.Store(m)
			return nil
		}
	}
	if len(errs) == len(s.folders) {
		works := slices.ContainsFunc(s.folders, func(f *folder) bool { return f.writable() == nil })
		if works || s.membership.Load() == nil {
			return errors.Join(errs...)
		}
	}
	s.membership.Store(m)
	return nil
}

// remember writes a place in the cluster into the superblock; with compact, in format 2.
func (f *folder) remember(m *membership, compact bool) error {
	if err := f.writable(); err != nil { // what stands there now may be an empty mountpoint
		return err
	}
	err := f.updateSuperblock(func(sb *superblock) {
		sb.Cluster, sb.Node, sb.ChunkSize, sb.Epoch = clusterText(m.cluster), m.node, int64(m.layout), max(sb.Epoch, m.epoch)
		sb.compact = sb.compact || compact
	})
	if err != nil {
		return f.failed("write superblock", f.path, err)
	}
	return nil
}

// refresh looks at the free space of every folder.
func (s *Store) refresh() {
	for _, f := range s.folders {
		if f.unsaved.Load() && f.writable() == nil {
			if err := s.catchUp(f); err != nil {
				_ = f.failed("write superblock", f.path, err) // status reports it
			}
		}
		if f.refresh() {
			s.changes.kick()
		}
	}
}

// Close makes everything durable, ends all periods, marks the stop as clean in the folders where
// that succeeded, and lets go of them. No method may be under way or follow.
func (s *Store) Close() error {
	err := s.settle(0, stopSyncers)
	_ = s.closers.Wait() // those files hold nothing that is needed
	unclean := map[*folder]bool{}
	for _, r := range s.dirty.list() {
		unclean[r.folder] = unclean[r.folder] || r.unsynced()
	}
	s.mu.Lock()
	for _, r := range s.index.all() {
		r.mu.Lock()
		r.close()
		r.mu.Unlock()
	}
	s.mu.Unlock()
	_ = s.inParallel(func(f *folder) error {
		if f.writable() == nil {
			s.updateIndex(f, 0)
		}
		return nil
	})
	for _, f := range s.folders {
		if f.writable() == nil {
			err = errors.Join(err, f.updateSuperblock(func(sb *superblock) { sb.Clean = !unclean[f] && !f.distrusted.Load() }))
			if f.saved() == nil {
				_ = f.fs.Remove(f.originPath()) // at worst a moved directory is checked needlessly
			}
		}
	}
	s.unlockFolders()
	return err
}

func (s *Store) unlockFolders() {
	for _, f := range s.folders {
		if err := f.unlock(); err != nil {
			f.log.Warn("cannot unlock the data directory", "error", err)
		}
	}
}
