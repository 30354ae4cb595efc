package backups

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"github.com/distrifs/distrifs/chunk/internal/datadir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/storedbackup"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

const (
	draftName = "incoming.tmp"
	// abandonAfter is the pause after which the next piece of a backup is no longer expected.
	abandonAfter = 5 * time.Minute
	// syncEvery bounds the dirty pages that a sync of replicas may have to wait for.
	syncEvery = 16 << 20

	diskShare = 10                  // backups take at most one in so many bytes of a disk
	minFree   = 4 * datadir.MinFree // bytes that a backup leaves free, besides its own size
)

// shelf is the subdirectory for backups in one data directory.
type shelf struct {
	dir     *datadir.Dir
	path    string
	wake    chan struct{} // signals new revocations
	closed  chan struct{}
	backups atomic.Pointer[[]*pb.StoredBackup] // newest first; replaced with lock held
	failed  atomic.Bool                        // the last backup could not be stored here

	lock        chan struct{} // protects all below
	draft       *draft        // nil: no backup is being received
	revocations []byte        // as last written
}

// draft is an unfinished backup. Its file stays open, so that Sync reports every write-back error.
type draft struct {
	backup          *pb.StoredBackup
	file            disk.File
	written, synced uint64
	touched         time.Time
}

func newShelf(dir *datadir.Dir) *shelf {
	s := &shelf{
		dir: dir, path: filepath.Join(dir.Path(), storedbackup.Dir),
		wake: make(chan struct{}, 1), closed: make(chan struct{}), lock: make(chan struct{}, 1),
	}
	s.backups.Store(new([]*pb.StoredBackup))
	return s
}

func (s *shelf) list() []*pb.StoredBackup { return *s.backups.Load() }

func (s *shelf) newest() *pb.StoredBackup {
	if list := s.list(); len(list) > 0 {
		return list[0]
	}
	return nil
}

func (s *shelf) isBetterThan(other *shelf) bool {
	if s.failed.Load() != other.failed.Load() {
		return other.failed.Load()
	}
	return s.dir.Available() > other.dir.Available()
}

func (s *shelf) withLock(do func() error) error {
	select {
	case s.lock <- struct{}{}:
	case <-s.closed:
		return proto.E(proto.Unavailable, "use", s.path, "the data directory is out of service")
	}
	defer func() { <-s.lock }()
	return do()
}

// await runs do with the lock, and gives up if the disk hangs.
func (s *shelf) await(do func() error) error {
	return s.dir.Await(func() error { return s.withLock(do) })
}

// locked runs do with the lock, and logs a failure.
func (s *shelf) locked(do func() error, failure string) {
	if err := s.withLock(do); err != nil {
		s.dir.Log().Warn(failure, "error", err)
	}
}

// close discards an unfinished backup, and keeps the lock for good: the directory is about to be
// released.
func (s *shelf) close() {
	s.lock <- struct{}{}
	s.discard()
	close(s.closed)
}

// The methods below need the lock.

// create makes the subdirectory durably.
func (s *shelf) create() error {
	if err := s.dir.FS().Mkdir(s.path, disk.PrivateDir); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	if len(s.list()) > 0 {
		return nil
	}
	return s.dir.FS().SyncDir(s.dir.Path())
}

// scan lists the cluster's backups, and removes one that an earlier process left unfinished.
func (s *shelf) scan(cluster proto.ClusterID) error {
	entries, err := s.dir.FS().ReadDir(s.path)
	if errors.Is(err, fs.ErrNotExist) {
		err = nil
	}
	var list []*pb.StoredBackup
	for _, e := range entries {
		path := filepath.Join(s.path, e.Name())
		if e.Name() == draftName && s.draft == nil {
			_ = s.dir.Remove(path) // the next scan tries again
		}
		owner, b := storedbackup.Parse(e.Name())
		if b == nil || owner != cluster {
			continue
		}
		if file, err := s.dir.FS().Stat(path); err == nil && file.Mode().IsRegular() {
			b.Bytes = uint64(file.Size())
			list = append(list, b)
		}
	}
	slices.SortFunc(list, newestFirst)
	s.backups.Store(&list)
	return err
}

// check notices backups that were deleted, and one that the master has given up.
func (s *shelf) check(cluster proto.ClusterID) error {
	if s.draft != nil && time.Since(s.draft.touched) > abandonAfter {
		s.discard()
	}
	if len(s.list()) == 0 || s.dir.Writable() != nil {
		return nil
	}
	return s.scan(cluster)
}

func (s *shelf) discard() {
	if s.draft != nil {
		_ = s.draft.file.Close() // its contents no longer matter
		_ = s.dir.Remove(filepath.Join(s.path, draftName))
		s.draft = nil
	}
}

func (s *shelf) remove(cluster proto.ClusterID, b *pb.StoredBackup) error {
	err := s.dir.Remove(filepath.Join(s.path, storedbackup.Name(cluster, b)))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.backups.Store(new(slices.DeleteFunc(slices.Clone(s.list()), func(other *pb.StoredBackup) bool { return other == b })))
	return nil
}

func (s *shelf) receive(cluster proto.ClusterID, piece *pb.StoreBackup) (err error) {
	if d := s.draft; piece.Offset != 0 && (d == nil || d.written != piece.Offset ||
		storedbackup.Compare(d.backup, piece.Backup) != 0 || d.backup.Taken != piece.Backup.Taken) {
		return refusal(proto.Invalid, "a piece is out of order")
	}
	if piece.Offset == 0 {
		err = s.begin(piece.Backup)
	}
	if err == nil {
		err = s.makeRoom(cluster, uint64(len(piece.Data)))
	}
	if err == nil {
		err = s.draft.append(piece.Data, piece.Last)
	}
	if err == nil && piece.Last {
		err = s.commit(cluster, piece.Backup)
	}
	if s.failed.Store(err != nil); err != nil {
		s.discard()
	}
	return err
}

func (s *shelf) begin(b *pb.StoredBackup) error {
	s.discard()
	if err := s.create(); err != nil {
		return err
	}
	file, err := s.dir.OpenFile(filepath.Join(s.path, draftName), os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err == nil {
		s.draft = &draft{backup: b, file: file}
	}
	return err
}

// makeRoom checks that the draft may grow by n bytes. It gives up older backups for that, but not
// the newest one of any history.
func (s *shelf) makeRoom(cluster proto.ClusterID, n uint64) error {
	for size := s.draft.written + n; ; {
		total, free, err := s.dir.FS().Usage(s.dir.Path())
		if err != nil {
			return err
		}
		used, list := size, s.list()
		var spare *pb.StoredBackup
		for i, b := range list {
			if used += b.Bytes; i > 0 && list[i-1].Restore == b.Restore {
				spare = b
			}
		}
		if used <= total/diskShare && free >= n+size+minFree {
			return nil
		}
		if spare == nil {
			return refusal(proto.NoSpace, fmt.Sprintf("it would take more than a tenth of %s, or half of its free space", s.dir.Path()))
		}
		if err := s.remove(cluster, spare); err != nil {
			return err
		}
	}
}

func (d *draft) append(data []byte, last bool) error {
	if _, err := d.file.WriteAt(data, int64(d.written)); err != nil {
		return err
	}
	d.written, d.touched = d.written+uint64(len(data)), time.Now()
	if !last && d.written-d.synced < syncEvery {
		return nil
	}
	d.synced = d.written
	return d.file.Sync()
}

func (s *shelf) commit(cluster proto.ClusterID, b *pb.StoredBackup) error {
	path := filepath.Join(s.path, storedbackup.Name(cluster, b))
	if err := s.dir.FS().Rename(filepath.Join(s.path, draftName), path); err != nil {
		return err
	}
	file := s.draft.file
	s.draft = nil
	if err := errors.Join(file.Close(), s.dir.FS().SyncDir(s.path)); err != nil {
		return err
	}
	s.dir.Log().Info("stored a backup of the metadata", "file", path)
	return s.scan(cluster)
}
