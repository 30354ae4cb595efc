package chunk

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"
	"golang.org/x/sync/semaphore"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// A data folder holds:
//
//	superblock                       superblock.go
//	lock                             held while a process uses the folder
//	00/ ... ff/chunk-<uuid>          footer.go, compact.go; in the folder of the chunk id's low byte
//	00/ ... ff/chunk-<uuid>.<n>      draft: a replica that is not whole yet, or that was deleted (leftovers.go)
//	index                            indexformat.go
//	boot                             boot.go
//	origin                           origin.go
//	scrub                            progress.go
//	position                         logposition.go
//	starts                           starts.go
//	damage                           damagelist.go
//	probe                            probe.go
//	quarantine/chunk-<uuid>.<n>      found twice at start, or by reconcile.go; for a person to judge
const (
	lockName      = "lock"
	quarantineDir = "quarantine"
	chunkPrefix   = "chunk-"
)

// minFree is the free space in bytes below which a folder takes no new replica.
const minFree = 1 << 20

// folder is one data folder in use.
type folder struct {
	mark        atomic.Pointer[restoreMark] // see reconcile.go; nil: none
	quarantined atomic.Uint64               // files in quarantineDir

	fs    disk.FS
	path  string
	log   *slog.Logger
	lock  io.Closer
	pin   io.Closer // of fs
	cache *cache    // the store's

	index    *indexFile
	damage   *damageList
	replicas atomic.Int64 // whole ones

	dirSyncs     [256]syncGate // by bucket
	syncfsFailed atomic.Bool   // see settleTogether

	outdated    atomic.Bool   // it may be an old copy, and its replicas do not say so on disk yet
	unsaved     atomic.Bool   // sb is newer than the file; see fulldisk.go
	incarnation atomic.Uint64 // in the superblock on disk

	allowsCompact atomic.Bool // the superblock on disk has format 2

	lockFile   disk.File     // stands for the filesystem; open all the time, so as to be told of every failure to write there
	intact     bool          // all that was written before the last stop is there, synced or not
	boot       string        // of the machine, when the folder was used last; empty: not known
	distrusted atomic.Bool   // a replica was lost since the start: the next one must not take the folder for intact
	drafts     atomic.Uint64 // names given out for them
	condition  atomic.Uint32 // a condition; set with mu held
	told       condition     // that the master was told; see tellConditions

	orders, copies *semaphore.Weighted
	leftovers      leftovers
	stretches      chan *replica // that have much to be written out

	doubts chan struct{} // has one when the disk is to be looked at: it may hang

	saving    chan struct{} // a lock: a change of the superblock, however long the disk takes
	measuring chan struct{} // a lock: a refresh
	unlinking chan struct{} // a lock: a deferred unlink; taken before measuring

	mu     sync.Mutex  // protects all below
	sb     superblock  // as on disk, unless unsaved
	total  uint64      // bytes, at the last refresh
	free   uint64      // bytes, at the last refresh
	info   disk.FSInfo // at the last refresh
	placed uint64      // bytes that replicas made since may come to need
	full   bool        // a write was refused for lack of space
	fault  error       // the disk failed: out of service for writes; nil: healthy
	hangs  bool        // a probe is under way that should have ended; nothing is begun that would wait as well
	pulse  pulse
	scrub  scrubNote

	absences int // looks in a row that did not find the superblock
}

// lockFolder takes the folder, which it makes if need be (L15).
func lockFolder(fsys disk.FS, path string, log *slog.Logger) (*folder, error) {
	f := &folder{fs: fsys, path: path, log: log.With("dir", path), saving: make(chan struct{}, 1), measuring: make(chan struct{}, 1), unlinking: make(chan struct{}, 1), doubts: make(chan struct{}, 1), orders: semaphore.NewWeighted(commandSlots), copies: semaphore.NewWeighted(copySlots), leftovers: leftovers{more: make(chan struct{}, 1)}, stretches: make(chan *replica, writeOutMost)}
	f.index, f.damage = newIndexFile(f), newDamageList()
	err := makeDurably(fsys, path, disk.PrivateDir)
	if err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if f.fs, f.pin, err = disk.Pin(fsys, path); err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if f.lock, err = f.fs.Lock(filepath.Join(path, lockName)); err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory: %w", err), f.pin.Close())
	}
	if f.lockFile, err = f.fs.OpenFile(filepath.Join(path, lockName), os.O_RDONLY, 0); err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory: %w", err), f.lock.Close(), f.pin.Close())
	}
	return f, nil
}

// unlock lets go of the folder.
func (f *folder) unlock() error {
	f.index.lock()
	f.index.close()
	f.index.unlock()
	return errors.Join(f.lockFile.Close(), f.lock.Close(), f.pin.Close())
}

// makeDurably makes a directory with its parents, so that a crash cannot take
// away those that are new.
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

// load reads the superblock; found is false for a folder without one.
func (f *folder) load() (found bool, err error) {
	text, err := disk.ReadFile(f.fs, filepath.Join(f.path, superblockName), superblockLimit)
	if errors.Is(err, fs.ErrNotExist) {
		return false, f.checkEmpty()
	}
	if err == nil {
		f.sb, err = decodeSuperblock(text)
	}
	if err != nil {
		return false, f.refuse(err)
	}
	f.incarnation.Store(f.sb.Incarnation)
	f.allowsCompact.Store(f.sb.compact)
	return true, nil
}

// checkEmpty refuses a folder with things in it that are not ours. What a start
// that was interrupted before the superblock leaves behind is allowed, and so are notes
// without which nothing is lost.
func (f *folder) checkEmpty() error {
	entries, err := f.fs.ReadDir(f.path)
	if err != nil {
		return f.refuse(err)
	}
	for _, e := range entries {
		switch name := e.Name(); name {
		case lockName, superblockName + ".tmp", bootName, originName, probeName, progressName, positionName, startsName, markName, indexName, indexName + ".tmp", quarantineDir, "lost+found":
		default:
			if !isBucketDir(name) {
				return f.refuse(proto.E(proto.Invalid, "", "", fmt.Sprintf("it contains %q but no superblock; use an empty directory or restore the superblock", name)))
			}
			if inside, err := f.fs.ReadDir(filepath.Join(f.path, name)); disk.IsExhausted(err) {
				return f.refuse(err)
			} else if err != nil || len(inside) > 0 {
				return f.refuse(damaged("it contains chunks but no superblock; restore the superblock from a backup"))
			}
		}
	}
	return nil
}

// refuse puts the folder's name before the reason why it cannot be used.
func (f *folder) refuse(err error) error {
	return fmt.Errorf("open data directory %s: %w", f.path, err)
}

// format gives a new folder its superblock and subfolders, durably.
func (f *folder) format(instance uuid.UUID) error {
	f.sb = superblock{Instance: instance, Folder: uuid.New()}
	if err := f.makeDirs(); err != nil {
		return err
	}
	return f.saveSuperblock(f.sb)
}

func (f *folder) makeDirs() error {
	names := []string{quarantineDir}
	for b := range 256 {
		names = append(names, bucketDir(proto.ChunkID(b)))
	}
	there, err := f.fs.ReadDir(f.path)
	if err != nil {
		return f.refuse(err)
	}
	for _, e := range there {
		if i := slices.Index(names, e.Name()); i >= 0 && e.IsDir() {
			names = slices.Delete(names, i, i+1)
		}
	}
	for _, name := range names {
		if err := f.fs.MkdirAll(filepath.Join(f.path, name), disk.PrivateDir); err != nil {
			return f.refuse(err)
		}
	}
	if err := f.fs.SyncDir(f.path); len(names) > 0 || !disk.IsFull(err) {
		return err
	}
	return nil
}

// makePrivate keeps other users away from the chunks. If the directory belongs to someone else,
// as a mount point may, its subdirectories are closed instead.
func (f *folder) makePrivate() {
	if disk.MakePrivate(f.fs, f.path) == nil {
		return
	}
	err := disk.MakePrivate(f.fs, filepath.Join(f.path, quarantineDir))
	for b := 0; b < 256 && err == nil; b++ {
		err = disk.MakePrivate(f.fs, f.dirOf(proto.ChunkID(b)))
	}
	if err != nil {
		f.log.Warn("other users may be able to read the chunks; set the directory's mode to 0700", "error", err)
	}
}

// saveSuperblock makes sb durable. Needs the turn, or that nobody else has the folder.
func (f *folder) saveSuperblock(sb superblock) error {
	err := disk.ReplaceFile(f.fs, filepath.Join(f.path, superblockName), sb.encode(), disk.PrivateFile)
	if disk.IsFull(err) {
		err = f.overwriteSuperblock(sb)
	}
	if err != nil {
		return fmt.Errorf("write superblock of data directory %s: %w", f.path, err)
	}
	f.incarnation.Store(sb.Incarnation)
	f.allowsCompact.Store(sb.compact)
	return nil
}

// overwriteSuperblock is for a disk without room for another file: what is full is read and written
// to, and has to be able to start.
func (f *folder) overwriteSuperblock(sb superblock) error {
	file, err := f.fs.OpenFile(filepath.Join(f.path, superblockName), os.O_RDWR, 0)
	if err != nil {
		return err
	}
	return errors.Join(file.WriteSynced(sb.encode(), 0), file.Close())
}

// updateSuperblock changes the superblock durably, or leaves the directory unsaved: when the disk is
// full, or while the old superblock is the evidence that the directory is outdated.
func (f *folder) updateSuperblock(change func(*superblock)) error {
	f.saving <- struct{}{}
	defer func() { <-f.saving }()
	f.mu.Lock()
	old := f.sb
	f.mu.Unlock()
	sb := old
	if change(&sb); sb == old && !f.unsaved.Load() {
		return nil
	}
	unsaved := f.outdated.Load()
	if !unsaved {
		if saved := f.incarnation.Load(); sb.Incarnation != saved || sb.Clean {
			f.index.follow(saved, sb.Incarnation, sb.Clean)
		}
		err := f.withDescriptor(func() error { return f.saveSuperblock(sb) })
		if unsaved = disk.IsFull(err); err != nil && !unsaved {
			return err
		}
		if unsaved && !f.unsaved.Load() {
			f.log.Warn("disk is full: only reads and deletions are served until the superblock can be written", "error", err)
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sb, f.full = sb, f.full || unsaved
	f.unsaved.Store(unsaved)
	return nil
}

func bucketDir(id proto.ChunkID) string { return hex.EncodeToString([]byte{uint8(id)}) }

func isBucketDir(name string) bool {
	var b uint8
	_, err := fmt.Sscanf(name, "%02x", &b)
	return err == nil && name == bucketDir(proto.ChunkID(b))
}

func (f *folder) dirOf(id proto.ChunkID) string { return filepath.Join(f.path, bucketDir(id)) }

func (f *folder) chunkPath(id proto.ChunkID, name uuid.UUID) string {
	return filepath.Join(f.dirOf(id), chunkPrefix+name.String())
}

// draftPath is a new name beside that of the chunk. ext4 takes a file's inode from where the directory is that it is
// made in, and may search long for a free one where thousands of files were made and removed a moment ago.
func (f *folder) draftPath(id proto.ChunkID, name uuid.UUID) string {
	return fmt.Sprintf("%s.%d", f.chunkPath(id, name), f.drafts.Add(1))
}

// isDraft tells whether a file of that name is a draft, and its number.
func isDraft(name string) (number uint64, ok bool) {
	text, isChunk := strings.CutPrefix(name, chunkPrefix)
	chunk, digits, numbered := strings.Cut(text, ".")
	if !numbered {
		return 0, false
	}
	number, err := strconv.ParseUint(digits, 10, 64)
	return number, isChunk && err == nil && uuid.Validate(chunk) == nil
}

// failed takes note of an error of the disk, of doing op to subject, and gives it its kind:
// NoSpace, Damaged where a file has become too short, or IO, which puts the folder out of service for writes.
func (f *folder) failed(op, subject string, err error) error {
	if disk.IsFull(err) {
		f.mu.Lock()
		f.full = true
		f.mu.Unlock()
		return &proto.Error{Kind: proto.NoSpace, Op: op, Subject: subject, Detail: "delete files or add data directories", Err: err}
	}
	if disk.IsExhausted(err) { // not the disk's fault
		return &proto.Error{Kind: proto.Unavailable, Op: op, Subject: subject, Detail: "the chunkserver is out of file descriptors or memory; raise its limits", Err: err}
	}
	if errors.Is(err, io.EOF) { // the file was long enough a moment ago: not the disk's fault either
		return damaged("%s %s: the file was truncated externally", op, subject)
	}
	failure := &proto.Error{Kind: proto.IO, Op: op, Subject: subject, Err: err}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fault == nil {
		f.fault = failure
		f.judge()
		f.log.Error("disk failed; data directory is out of service for writes", "error", failure)
	}
	return failure
}

// writable is nil, or why the folder takes no writes.
func (f *folder) writable() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fault != nil {
		return &proto.Error{Kind: proto.IO, Op: "write to", Subject: f.path, Detail: "out of service after an earlier error", Err: f.fault}
	}
	return nil
}

// prompt is nil, or why a write would fail, or wait for a disk that hangs.
func (f *folder) prompt() error {
	if err := f.writable(); err != nil || !f.isHanging() {
		return err
	}
	return proto.E(proto.Unavailable, "write to", f.path, "the disk is not responding")
}

func (f *folder) isHanging() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hangs
}

func (f *folder) isFull() bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.full
}

// room ranks the folder for new replicas: bytes, 0 where none may be placed.
func (f *folder) room() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.fault != nil || f.hangs || f.full || f.free < minFree {
		return 0
	}
	return max(1, f.free-min(f.free, f.placed)) // what was placed seldom fills its room
}

// place counts a new replica of at most n bytes until the next refresh.
func (f *folder) place(n int64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.placed += uint64(n)
}

func (f *folder) status() *pb.DiskStatus {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := &pb.DiskStatus{
		Path: f.path, TotalBytes: f.total, FreeBytes: f.free, ScrubDone: uint64(f.scrub.done), ScrubBytes: uint64(f.scrub.of),
		LatencyUs: uint64(f.pulse.median().Microseconds()), Sick: !f.is(healthy),
		TotalInodes: f.info.Inodes, FreeInodes: f.info.FreeInodes, Filesystem: f.filesystemID(), CanReclaim: true,
		Quarantined: f.quarantined.Load(),
	}
	if !f.scrub.finished.IsZero() {
		st.ScrubFinished = f.scrub.finished.Unix()
	}
	switch {
	case f.fault != nil:
		st.Fault, st.FreeBytes = f.fault.Error(), 0
	case f.hangs:
		st.Fault, st.FreeBytes = "hangs: a 4KiB write and sync did not complete", 0
	case f.pulse.slow:
		st.Fault, st.FreeBytes = f.pulse.reason(), 0
	case f.full:
		st.Fault, st.FreeBytes = proto.DiskFull, 0
	}
	return st
}
