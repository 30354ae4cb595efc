package workload

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"

	"golang.org/x/sys/unix"
)

// ErrStale means that a read returned something other than what had been written.
var ErrStale = errors.New("stale or lost data")

const (
	blockSize  = 4 << 10
	pieceSize  = 64 << 10
	stripeSize = 256 << 10
	recordSize = 100
)

// noise is incompressible filler.
var noise = func() []byte {
	b := make([]byte, stripeSize)
	_, _ = rand.NewChaCha8([32]byte{}).Read(b) // never fails
	return b
}()

// stamp fills buf with content that only this id has, and returns it.
func stamp(buf []byte, id int) []byte {
	copy(buf, noise)
	for at := 0; at < len(buf); at += blockSize {
		binary.LittleEndian.PutUint64(buf[at:], uint64(id))
	}
	return buf
}

// stampOf returns the id that a buffer claims to have.
func stampOf(buf []byte) int { return int(binary.LittleEndian.Uint64(buf)) }

func block(id int) []byte { return stamp(make([]byte, blockSize), id) }

// retry repeats a system call that a signal interrupted. Go's runtime sends itself signals.
func retry(op, path string, call func() error) error {
	for {
		if err := call(); err == nil {
			return nil
		} else if err != unix.EINTR {
			return &os.PathError{Op: op, Path: path, Err: err}
		}
	}
}

// open differs from os.OpenFile in that it does not poll the file, which costs a FUSE request.
func open(path string, flags int) (*os.File, error) {
	var fd int
	err := retry("open", path, func() (err error) {
		fd, err = unix.Open(path, flags|unix.O_CLOEXEC, 0o644)
		return err
	})
	if err != nil {
		return nil, err
	}
	return os.NewFile(uintptr(fd), path), nil
}

// rename differs from os.Rename in that it does not stat the destination first.
func rename(from, to string) error {
	return retry("rename", from, func() error { return unix.Rename(from, to) })
}

// rmdir differs from os.Remove in that it does not try unlink first.
func rmdir(path string) error {
	return retry("rmdir", path, func() error { return unix.Rmdir(path) })
}

func withFile(path string, flags int, use func(*os.File) error) error {
	f, err := open(path, flags)
	if err != nil {
		return err
	}
	return cmp.Or(use(f), f.Close())
}

func create(path string, content []byte) error {
	return withFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, func(f *os.File) (err error) {
		if len(content) > 0 {
			_, err = f.Write(content)
		}
		return err
	})
}

// verifyFile checks that a file exists and has exactly this content.
func verifyFile(path string, want []byte) error {
	err := withFile(path, os.O_RDONLY, func(f *os.File) error {
		got := make([]byte, len(want)+1)
		n, err := io.ReadFull(f, got)
		if err != nil && err != io.EOF && err != io.ErrUnexpectedEOF {
			return err
		}
		if !bytes.Equal(got[:n], want) {
			return fmt.Errorf("%w: %s has the wrong content", ErrStale, path)
		}
		return nil
	})
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w: %s is missing", ErrStale, path)
	}
	return err
}

// verifier checks ranges of files. It reuses its buffers, because cached reads take a microsecond.
type verifier struct{ got, want []byte }

func newVerifier(size int) verifier { return verifier{make([]byte, size), make([]byte, size)} }

func (v verifier) check(f *os.File, offset int64, id int) error {
	n, err := f.ReadAt(v.got, offset)
	if err != nil && err != io.EOF {
		return err
	}
	if !bytes.Equal(v.got[:n], stamp(v.want, id)) {
		return fmt.Errorf("%w: %s has the wrong content at offset %d", ErrStale, f.Name(), offset)
	}
	return nil
}

func exists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, os.ErrNotExist)
}
