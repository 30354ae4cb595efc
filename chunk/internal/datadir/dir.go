package datadir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// Dir is one locked data directory. Its methods are safe for concurrent use, except those that
// say they belong to the start.
type Dir struct {
	fs       disk.FS
	path     string
	log      *slog.Logger
	lock     io.Closer
	pin      io.Closer // keeps fs on the directory that was locked
	lockFile disk.File // always open, so that syncfs on it reports every write-back error
	traits   disk.Traits
	readOnly bool // see ReadOnly

	freeDescriptors func() bool                          // see Lock
	beforeSave      func(saved, next uint64, clean bool) // see OnIncarnationChange

	dirSyncs [chunkdir.Subdirs]SyncGate // one per subdirectory
	group    groupCommit

	decommissioned atomic.Bool  // see decommission.go; stored with mu held
	retired        atomic.Bool  // see Retire
	calls          atomic.Int64 // of Await and Supervise that have not ended

	unsaved atomic.Bool                           // sb is newer than the file; see superblock.go
	stored  atomic.Pointer[superblock.Superblock] // as on disk; never nil

	intact     bool                        // see Intact
	wasClean   bool                        // see StoppedCleanly
	boot       string                      // boot ID at the directory's last use; empty: unknown
	distrusted atomic.Bool                 // the next start must not take the directory for intact
	outdated   atomic.Bool                 // see Outdated
	mark       atomic.Pointer[RestoreMark] // nil: none
	unverified atomic.Pointer[uint64]      // see Unverified

	hardware atomic.Pointer[pb.Hardware] // nil: unknown

	tempNumber  atomic.Uint64 // the highest number in a temporary file's name
	quarantined atomic.Uint64 // files in quarantine
	scrubbed    atomic.Uint64 // bytes verified since the start
	condition   atomic.Uint32 // a Condition; stored with mu held
	readTimes   readTimes
	requests    requestCounters

	commands, copies, backgroundCopies, prepares *semaphore.Weighted // see slots.go
	copying                                      atomic.Int32        // holders of copy slots

	turn       chan struct{} // a lock; see Pace
	unlinks    unlinkQueue
	suspicions chan struct{} // signals that the disk may hang and needs a probe now

	// These locks are held across I/O. unlinking is taken before measuring.
	saving    chan struct{} // one change of the superblock
	measuring chan struct{} // one Refresh
	unlinking chan struct{} // one deferred unlink

	mu        sync.Mutex            // protects all below
	sb        superblock.Superblock // as on disk, unless unsaved
	total     uint64                // bytes, at the last refresh
	free      uint64                // bytes, at the last refresh
	info      disk.FSInfo           // at the last refresh
	placed    uint64                // bytes that replicas created since then may come to need
	queued    uint64                // bytes of the files that were then waiting to be unlinked
	full      bool                  // a write was refused for lack of space
	fault     error                 // why the disk takes no writes; nil: it has not failed
	hangs     bool                  // a probe is overdue, so no new work may wait for the disk
	overflows bool                  // see SetOverflow
	latency   slowDetector
	reads     slowDetector
	scrub     scrubProgress
	cloned    dailyCount // see CountCloned
	absences  int        // consecutive checks that did not find the superblock

	unreadable     bool            // it has failed, and the last probe could not read it either
	responding     context.Context // ends when hangs is set
	stopResponding context.CancelFunc
}

// Lock locks a data directory, creating it if necessary (L15). The directory calls
// freeDescriptors when the process has run out of them, and retries if that reports success.
func Lock(fsys disk.FS, path string, log *slog.Logger, freeDescriptors func() bool) (*Dir, error) {
	if err := makeDurably(fsys, path, disk.PrivateDir); err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	return newDir(path, log, freeDescriptors).acquire(fsys, false)
}

// LockFormatted is Lock for a path that may be a bare mount point. Without a superblock it writes
// nothing and returns ErrUnformatted.
func LockFormatted(fsys disk.FS, path string, log *slog.Logger, freeDescriptors func() bool) (*Dir, error) {
	d, err := newDir(path, log, freeDescriptors).acquire(fsys, true)
	if errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("directory %q is %w", path, ErrUnformatted)
	}
	return d, err
}

// ErrUnformatted says that a directory has no superblock.
var ErrUnformatted = errors.New("not formatted: mount its disk; if it is new, chown it to the server's user and run distrifs-chunkd --format with it as --dir")

func newDir(path string, log *slog.Logger, freeDescriptors func() bool) *Dir {
	d := &Dir{
		path: path, log: log.With("dir", path),
		freeDescriptors: freeDescriptors, beforeSave: func(uint64, uint64, bool) {},
		commands: semaphore.NewWeighted(CommandSlots), copies: semaphore.NewWeighted(CopySlots),
		backgroundCopies: semaphore.NewWeighted(CopySlots), prepares: semaphore.NewWeighted(prepareSlots), turn: make(chan struct{}, 1),
		unlinks:    unlinkQueue{more: make(chan struct{}, 1)},
		suspicions: make(chan struct{}, 1),
		saving:     make(chan struct{}, 1),
		measuring:  make(chan struct{}, 1),
		unlinking:  make(chan struct{}, 1),
	}
	d.stored.Store(new(superblock.Superblock))
	d.responding, d.stopResponding = context.WithCancel(context.Background())
	return d
}

func (d *Dir) acquire(fsys disk.FS, formatted bool) (_ *Dir, err error) {
	path := d.path
	if d.fs, d.pin, err = disk.Pin(fsys, path); err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if formatted { // after the pin, so that an unmount cannot come in between
		if _, err := d.fs.Stat(filepath.Join(path, superblock.Name)); err != nil {
			return nil, errors.Join(d.Refuse(err), d.pin.Close())
		}
	}
	if err = d.takeLock(d.fs.Lock, os.O_RDWR); errors.Is(err, syscall.EROFS) {
		err = d.lockReadOnly(err)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory: %w", err), d.pin.Close())
	}
	d.traits = disk.TraitsOf(d.lockFile)
	return d, nil
}

func (d *Dir) takeLock(lock func(name string) (io.Closer, error), flag int) (err error) {
	name := filepath.Join(d.path, lockName)
	if d.lock, err = lock(name); err != nil {
		return err
	}
	if d.lockFile, err = d.fs.OpenFile(name, flag, 0); err != nil {
		return errors.Join(err, d.lock.Close())
	}
	return nil
}

// lockReadOnly opens a formatted directory as a failed one, because it may hold last copies.
func (d *Dir) lockReadOnly(cause error) error {
	if _, err := d.fs.Stat(filepath.Join(d.path, superblock.Name)); err != nil {
		return cause
	}
	if err := d.takeLock(func(name string) (io.Closer, error) { return disk.LockShared(d.fs, name) }, os.O_RDONLY); err != nil {
		return err
	}
	d.readOnly, d.fault = true, &proto.Error{Kind: proto.IO, Op: "write to", Subject: d.path, Err: cause}
	d.updateCondition()
	d.WithholdBoot()
	return nil
}

// ReadOnly reports whether the filesystem was read-only when the directory was locked. The directory
// has then failed from the start, and changes of its state stay in memory.
func (d *Dir) ReadOnly() bool { return d.readOnly }

// FS returns the filesystem. Its paths lead to the locked directory, even after a move.
func (d *Dir) FS() disk.FS { return d.fs }

// Path returns the directory's path.
func (d *Dir) Path() string { return d.path }

// Log returns a logger that names the directory.
func (d *Dir) Log() *slog.Logger { return d.log }

// Unlock releases the directory.
func (d *Dir) Unlock() error {
	return errors.Join(d.lockFile.Close(), d.lock.Close(), d.pin.Close())
}

// makeDurably creates a directory and its parents so that they survive a crash.
func makeDurably(fsys disk.FS, path string, perm fs.FileMode) error {
	if _, err := fsys.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	parent := filepath.Dir(path)
	if parent != path {
		if err := makeDurably(fsys, parent, 0o755); err != nil {
			return err
		}
	}
	if err := fsys.MkdirAll(path, perm); err != nil {
		return err
	}
	return fsys.SyncDir(parent)
}

// Load reads the superblock; found is false if there is none. It belongs to the start.
func (d *Dir) Load() (found bool, err error) {
	text, err := disk.ReadFile(d.fs, filepath.Join(d.path, superblock.Name), superblock.Limit)
	if errors.Is(err, fs.ErrNotExist) {
		return false, d.checkEmpty()
	}
	if err == nil {
		d.sb, err = superblock.Decode(text)
	}
	if err == nil {
		err = d.loadDecommissioned()
	}
	if err != nil {
		return false, d.Refuse(err)
	}
	d.stored.Store(new(d.sb))
	return true, nil
}

// checkEmpty refuses a directory with foreign files. It allows what an interrupted start leaves
// before the superblock exists, and files whose loss does no harm.
func (d *Dir) checkEmpty() error {
	entries, err := d.fs.ReadDir(d.path)
	if err != nil {
		return d.Refuse(err)
	}
	for _, e := range entries {
		switch name := e.Name(); name {
		case lockName, superblock.Name + ".tmp", BootName, originName, probeName, ScrubName, PositionName, StartsName, markName, IndexName, IndexName + ".tmp", quarantineDir, "lost+found":
		default:
			if !isSubdirName(name) {
				return d.Refuse(proto.E(proto.Invalid, "", "", fmt.Sprintf("it contains %q but no superblock; choose another directory, or restore the superblock", name)))
			}
			if inside, err := d.fs.ReadDir(filepath.Join(d.path, name)); disk.IsExhausted(err) {
				return d.Refuse(err)
			} else if err != nil || len(inside) > 0 {
				return d.Refuse(chunkfile.Damaged("it contains chunks but no superblock; restore the superblock from a backup"))
			}
		}
	}
	return nil
}

// Refuse wraps the reason why the directory cannot be opened.
func (d *Dir) Refuse(err error) error {
	return fmt.Errorf("open data directory %s: %w", d.path, err)
}

// Format durably gives a new directory its subdirectories and superblock. It belongs to the start.
func (d *Dir) Format(instance uuid.UUID) error {
	d.sb = superblock.Superblock{Instance: instance, Dir: uuid.New()}
	if err := d.makeDirs(); err != nil {
		return err
	}
	return d.saveSuperblock(d.sb)
}

// Prepare belongs to the start. It creates missing subdirectories and determines what may have
// been lost since the last use. newest is the highest incarnation in any of the server's
// directories.
func (d *Dir) Prepare(boot string, newest uint64) error {
	if d.sb.Joined() && !d.sb.Clean {
		d.log.Warn("unclean shutdown; checking the chunks that were being written")
	}
	if d.readOnly {
		d.log.Error("the disk is read-only; its replicas are served until they have been copied elsewhere")
	} else if err := d.makeDirs(); err != nil {
		return err
	}
	d.makePrivate()
	if err := errors.Join(d.checkBoot(boot), d.checkCopy(newest)); err != nil {
		return d.Refuse(err)
	}
	return nil
}

func (d *Dir) makeDirs() error {
	names := []string{quarantineDir}
	for b := range chunkdir.Subdirs {
		names = append(names, chunkdir.SubdirName(b))
	}
	there, err := d.fs.ReadDir(d.path)
	if err != nil {
		return d.Refuse(err)
	}
	for _, e := range there {
		if i := slices.Index(names, e.Name()); i >= 0 && e.IsDir() {
			names = slices.Delete(names, i, i+1)
		}
	}
	for _, name := range names {
		if err := d.fs.MkdirAll(filepath.Join(d.path, name), disk.PrivateDir); err != nil {
			return d.Refuse(err)
		}
	}
	if err := d.fs.SyncDir(d.path); len(names) > 0 || !disk.IsFull(err) {
		return err
	}
	return nil
}

// makePrivate keeps other users away from the chunks. If another user owns the directory, as may be
// the case for a mount point, it restricts the subdirectories instead.
func (d *Dir) makePrivate() {
	if disk.MakePrivate(d.fs, d.path) == nil {
		return
	}
	err := disk.MakePrivate(d.fs, filepath.Join(d.path, quarantineDir))
	for b := 0; b < chunkdir.Subdirs && err == nil; b++ {
		err = disk.MakePrivate(d.fs, d.SubdirPath(b))
	}
	if err != nil {
		d.log.Warn("other users may be able to read the chunks; set the directory's mode to 0700", "error", err)
	}
}

// InParallel runs do for all directories at once, and returns the error of the first that has one.
func InParallel[D any](dirs []D, do func(D) error) error {
	errs := make([]error, len(dirs))
	var group sync.WaitGroup
	for i, dir := range dirs {
		group.Go(func() { errs[i] = do(dir) })
	}
	group.Wait()
	return cmp.Or(errs...)
}

// IsFormatted reports whether path is a data directory. It changes nothing.
func IsFormatted(path string) (bool, error) {
	_, err := os.Stat(filepath.Join(path, superblock.Name))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// Format makes a missing or empty directory a data directory that any chunkserver can adopt. It
// leaves a formatted directory alone and refuses one that holds anything else.
func Format(path string) error {
	d, err := Lock(disk.OS, filepath.Clean(path), slog.New(slog.DiscardHandler), func() bool { return false })
	if err != nil {
		return err
	}
	found, err := d.Load()
	if err == nil && !found {
		err = d.Format(uuid.New())
	}
	return errors.Join(err, d.Unlock())
}
