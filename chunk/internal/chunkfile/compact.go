package chunkfile

import (
	"fmt"
	"io/fs"
	"syscall"

	"github.com/distrifs/distrifs/internal/disk"
)

// The file of a chunk, format 2: a compact replica of at most 4028 bytes, in one block. Format 1
// and the capacity C are described in footer.go.
//
//	   0   4028   the chunk's bytes; zero at and after the length
//	4028      4   the table entry of block 0, as if zeros followed the chunk's bytes
//	4032     64   the used part of a footer page, with format 2 and a length of at most 4028
//	4096          a hole, up to the size C + 8192 + C/1024
//
// The size alone tells the formats apart. It is one block more than that of format 1, so a
// format 1 file cannot reach it by being cut short or by a crash while it was created, and its
// user data is never read as a footer.
//
// A file keeps its format for life: a replica that outgrows format 2 gets a new file.
// Entry and footer share the block's last sector with data, which a crash leaves old or new as a
// whole. The flag "being written" and recovery therefore work as in format 1.
const (
	CompactFormat   = 2
	CompactFooterAt = BlockSize - FooterUsed
	CompactEntryAt  = CompactFooterAt - EntrySize
	MaxCompact      = CompactEntryAt // bytes of the chunk
)

// CompactSize returns the size of a format 2 file.
func (l Layout) CompactSize() int64 { return l.FileSize() + BlockSize }

// compactFile presents a format 2 file with the offsets and size of format 1, so that reads,
// writes, recovery and the scrub need not know the format. Whatever format 2 has no place for
// reads as zeros, and only zeros can be written there. No call may span both data and footer.
type compactFile struct {
	disk.File
	layout Layout
}

// CompactView presents a format 2 file with the offsets and size of format 1.
func (l Layout) CompactView(file disk.File) disk.File { return compactFile{file, l} }

// IsCompactView reports whether file came from CompactView.
func IsCompactView(file disk.File) bool {
	_, ok := file.(compactFile)
	return ok
}

// locate maps an offset of format 1 to the file. n bytes are stored from there on.
func (f compactFile) locate(off int64) (at, n int64) {
	start, stored, size := int64(0), int64(0), int64(MaxCompact)
	switch l := f.layout; {
	case off >= l.TableAt():
		start, stored, size = l.TableAt(), CompactEntryAt, EntrySize
	case off >= l.FooterAt():
		start, stored, size = l.FooterAt(), CompactFooterAt, FooterUsed
	}
	return stored + off - start, max(0, start+size-off)
}

func (f compactFile) ReadAt(p []byte, off int64) (int, error) {
	if off == f.layout.FooterAt() && len(p) >= FooterPageSize+EntrySize {
		return f.readTrailer(p)
	}
	at, n := f.locate(off)
	if n = min(n, int64(len(p))); n > 0 {
		if got, err := f.File.ReadAt(p[:n], at); int64(got) < n {
			return got, err
		}
	}
	clear(p[n:])
	return len(p), nil
}

// readTrailer reads the footer page and the table with one system call.
func (f compactFile) readTrailer(p []byte) (int, error) {
	var trailer [EntrySize + FooterUsed]byte
	if n, err := f.File.ReadAt(trailer[:], CompactEntryAt); n < len(trailer) {
		return 0, err
	}
	clear(p)
	copy(p, trailer[EntrySize:])
	copy(p[FooterPageSize:], trailer[:EntrySize])
	return len(p), nil
}

// clip maps a write to the file, and refuses one that does not fit.
func (f compactFile) clip(p []byte, off int64) (stored []byte, at int64, err error) {
	at, n := f.locate(off)
	n = min(n, int64(len(p)))
	if !IsZero(p[n:]) {
		err = fmt.Errorf("%d bytes at %d do not fit a compact chunk file: %w", len(p), off, syscall.EFBIG)
		return nil, 0, &fs.PathError{Op: "write", Path: f.Name(), Err: err}
	}
	return p[:n], at, nil
}

func (f compactFile) WriteAt(p []byte, off int64) (int, error) {
	stored, at, err := f.clip(p, off)
	if err != nil {
		return 0, err
	}
	if len(stored) > 0 {
		if n, err := f.File.WriteAt(stored, at); err != nil {
			return n, err
		}
	}
	return len(p), nil
}

func (f compactFile) WriteSynced(p []byte, off int64) error {
	stored, at, err := f.clip(p, off)
	if err != nil {
		return err
	}
	return f.File.WriteSynced(stored, at)
}

// PunchHole writes zeros, because the block also holds the footer.
func (f compactFile) PunchHole(off, n int64) error {
	_, err := f.WriteAt(ZeroBlock[:min(n, BlockSize)], off)
	return err
}

// Allocate does nothing: the only block was allocated with the file.
func (f compactFile) Allocate(int64, int64) error { return nil }

func (f compactFile) Size() (int64, error) {
	size, err := f.File.Size()
	return size - BlockSize, err
}

// Allocate gives an empty file the size of its format. It calls allocate for the block of the
// footer and, in format 1, the table's first entries, so that ext4 does not reserve megabytes for a
// small file.
func (l Layout) Allocate(file disk.File, compact bool, allocate func(file disk.File, off, n int64) error) error {
	size, from, n := l.FileSize(), l.FooterAt(), min(FooterPageSize+BlockSize, l.FileSize()-l.FooterAt())
	if compact {
		size, from, n = l.CompactSize(), 0, BlockSize
	}
	if err := file.Truncate(size); err != nil {
		return err
	}
	return allocate(file, from, n)
}
