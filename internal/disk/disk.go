package disk

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/distrifs/distrifs/proto"
)

// FS is a filesystem. Every method may be called from any goroutine.
type FS interface {
	// OpenFile opens a file. flag is made of os.O_RDONLY or os.O_RDWR and of
	// os.O_CREATE, os.O_EXCL and os.O_TRUNC.
	OpenFile(name string, flag int, perm fs.FileMode) (File, error)

	Mkdir(name string, perm fs.FileMode) error
	MkdirAll(name string, perm fs.FileMode) error // nil when it is there already
	Remove(name string) error                     // a file, or an empty directory
	Rename(from, to string) error                 // atomic; replaces a file

	ReadDir(name string) ([]fs.DirEntry, error) // in order of names
	Stat(name string) (fs.FileInfo, error)

	// SyncDir makes the names in a directory durable.
	SyncDir(dir string) error

	// Lock takes the exclusive lock on the file of that name, which it makes if
	// need be and leaves there, until the Closer is closed or the process ends.
	// It does not wait: when another holds it the error is a *proto.Error of
	// kind InUse which names the holder's pid.
	Lock(name string) (io.Closer, error)

	// Usage gives the size of the filesystem that holds dir, and what an
	// unprivileged user may still write there, in bytes.
	Usage(dir string) (total, free uint64, err error)
}

// File is an open file. Every method may be called from any goroutine.
type File interface {
	io.ReaderAt
	io.WriterAt
	io.Closer

	// Sync makes the bytes and the size durable (fdatasync). After an error
	// nothing is known of what was written since the last success, and a later
	// success says nothing about it (L9).
	Sync() error

	// WriteSynced is WriteAt of bytes that are durable when it returns nil. What else was
	// written need not be. An error is like one of Sync.
	WriteSynced(p []byte, off int64) error

	// SyncAll makes everything durable that was written to the whole filesystem that the file is on,
	// with all names (syncfs(2)). After an error something is not that was written since the file was
	// opened, or since its last SyncAll; what it is, the next Sync of each file tells. It is
	// errors.ErrUnsupported where the kernel keeps such errors to itself.
	SyncAll() error

	// WriteOut has n bytes at off brought to the disk, and does not wait until they are there; it may wait for
	// what the disk has to do before. It promises nothing, and tells of no error: Sync does both.
	WriteOut(off, n int64)

	Truncate(size int64) error
	Size() (int64, error)

	// Allocate reserves space for n bytes at off, which read as zero where
	// nothing was written, and makes the file at least off+n bytes long.
	Allocate(off, n int64) error

	// PunchHole gives the space of n bytes at off back: they read as zero. The
	// size stays.
	PunchHole(off, n int64) error

	// ReadAhead has the first n bytes brought into memory, as far as there is room. It does not wait for
	// the bytes, and tells of no error: who reads them will hear of it.
	ReadAhead(n int64)

	// SetMark sets or clears a mark that is never stored. It lasts across processes for as long as
	// the kernel keeps the inode in memory, and with it any write-back error that Sync has yet to
	// report. Where the kernel has no such mark, Marked is always false.
	SetMark(on bool)
	Marked() bool

	Name() string // as given to OpenFile
}

// ReadFile reads a whole file of at most limit bytes.
func ReadFile(fsys FS, name string, limit int64) ([]byte, error) {
	f, err := fsys.OpenFile(name, os.O_RDONLY, 0)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size > limit {
		return nil, &fs.PathError{Op: "read", Path: name, Err: fmt.Errorf("%d bytes exceeds the limit of %d: %w", size, limit, syscall.EFBIG)}
	}
	data := make([]byte, size)
	if n, err := f.ReadAt(data, 0); n < len(data) {
		return nil, fmt.Errorf("read %s: %d of %d bytes: %w", name, n, size, err)
	}
	return data, nil
}

// ReplaceFile writes a file so that after a crash at any moment there is the old
// one or the new one, whole; when it returns nil the new one is durable. It uses
// name+".tmp", which an interrupted call may leave behind.
func ReplaceFile(fsys FS, name string, data []byte, perm fs.FileMode) error {
	temporary := name + ".tmp"
	if err := writeSynced(fsys, temporary, data, perm); err != nil {
		return errors.Join(err, ignoreAbsent(fsys.Remove(temporary)))
	}
	if err := fsys.Rename(temporary, name); err != nil {
		return err
	}
	return fsys.SyncDir(filepath.Dir(name))
}

func writeSynced(fsys FS, name string, data []byte, perm fs.FileMode) error {
	f, err := fsys.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, perm)
	if err != nil {
		return err
	}
	if _, err = f.WriteAt(data, 0); err == nil {
		err = f.Sync()
	}
	return errors.Join(err, f.Close())
}

// IsFull tells whether an error says that there is no room: on the disk, or in a quota.
func IsFull(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

func ignoreAbsent(err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	return err
}

func inUse(name, pid string) error {
	holder := "process " + pid
	if _, err := strconv.Atoi(pid); err != nil {
		holder = "another process"
	}
	return proto.E(proto.InUse, "lock", name, "held by "+holder+"; stop it or use another directory")
}

// Modes of what servers create: it holds every user's names and data.
const (
	PrivateFile fs.FileMode = 0o600
	PrivateDir  fs.FileMode = 0o700
)
