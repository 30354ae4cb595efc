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
//
// Format 3 is the same with k blocks, from 2 to 9, which one disk read fetches. With E = 4096 k:
//
//	0                 the chunk's bytes; zero at and after the length
//	E - 64 - 4k  4k   the table entries of k blocks
//	E - 64       64   the used part of a footer page, with format 3
//	E                 a hole, up to the size of format 2 less k - 1 bytes
//
// More blocks mean a smaller size, so a file that is cut short has its supposed footer in the hole.
const (
	NewestFormat    = 3
	CompactFooterAt = BlockSize - FooterUsed // in format 2, like the next two
	CompactEntryAt  = CompactFooterAt - EntrySize
	MaxCompact      = CompactEntryAt // bytes of the chunk

	MaxCompactBlocks = 9 // enough for 32 KiB
)

// Compact is the number of blocks of a compact file, or 0 for format 1.
type Compact uint8

// CompactFor returns the fewest blocks that hold length bytes, or 0 if they exceed limit.
func CompactFor(length int64, limit Compact) Compact {
	for c := Compact(1); c <= limit; c++ {
		if c.Holds(length) {
			return c
		}
	}
	return 0
}

// Holds reports whether the file has space for a chunk of that length.
func (c Compact) Holds(length int64) bool { return c == 0 || length <= c.TableAt() }

// TableAt returns the offset of the table in a compact file.
func (c Compact) TableAt() int64 { return c.FooterAt() - int64(c)*EntrySize }

// FooterAt returns the offset of the footer in a compact file.
func (c Compact) FooterAt() int64 { return c.end() - FooterUsed }

func (c Compact) end() int64 { return int64(c) * BlockSize }

func (c Compact) format() uint32 { return min(footerFormat+uint32(c), NewestFormat) }

// CompactSize returns the size of a compact file.
func (l Layout) CompactSize(c Compact) int64 { return l.FileSize() + BlockSize + 1 - int64(c) }

// CompactOf is the inverse of CompactSize. It returns 0 for any other size.
func (l Layout) CompactOf(size int64) Compact {
	if less := l.CompactSize(1) - size; less >= 0 && less < MaxCompactBlocks {
		return Compact(less + 1)
	}
	return 0
}

// compactFile presents a compact file with the offsets and size of format 1, so that reads,
// writes, recovery and the scrub need not know the format. Whatever the file has no place for
// reads as zeros, and only zeros can be written there. No call may span both data and footer.
type compactFile struct {
	disk.File
	layout Layout
	blocks Compact
}

// CompactView presents a compact file with the offsets and size of format 1.
func (l Layout) CompactView(file disk.File, c Compact) disk.File { return compactFile{file, l, c} }

// IsCompactView reports whether file came from CompactView.
func IsCompactView(file disk.File) bool {
	_, ok := file.(compactFile)
	return ok
}

// locate maps an offset of format 1 to the file. n bytes are stored from there on.
func (f compactFile) locate(off int64) (at, n int64) {
	start, stored, size := int64(0), int64(0), f.blocks.TableAt()
	switch l := f.layout; {
	case off >= l.TableAt():
		start, stored, size = l.TableAt(), f.blocks.TableAt(), int64(f.blocks)*EntrySize
	case off >= l.FooterAt():
		start, stored, size = l.FooterAt(), f.blocks.FooterAt(), FooterUsed
	}
	return stored + off - start, max(0, start+size-off)
}

func (f compactFile) ReadAt(p []byte, off int64) (int, error) {
	if off == f.layout.FooterAt() && len(p) >= FooterPageSize {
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
	if f.blocks > 1 {
		disk.Prefetch(f.File, 0, f.blocks.end()) // the data comes with the same disk read
	}
	table := int(f.blocks) * EntrySize
	trailer := make([]byte, table+FooterUsed)
	if n, err := f.File.ReadAt(trailer, f.blocks.TableAt()); n < len(trailer) {
		return 0, err
	}
	clear(p)
	copy(p, trailer[table:])
	copy(p[FooterPageSize:], trailer[:table])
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

// PunchHole writes zeros, which keeps the footer, and the blocks adjacent.
func (f compactFile) PunchHole(off, n int64) error {
	_, stored := f.locate(off)
	_, err := f.WriteAt(make([]byte, min(n, stored)), off)
	return err
}

// Allocate does nothing: all blocks were allocated with the file.
func (f compactFile) Allocate(int64, int64) error { return nil }

func (f compactFile) Size() (int64, error) {
	size, err := f.File.Size()
	return size - f.layout.CompactSize(f.blocks) + f.layout.FileSize(), err
}

// Allocate gives an empty file the size of its format. It calls allocate for the blocks of a
// compact file, or else for the footer and the table's first entries, so that ext4 does not reserve
// megabytes for a small file.
func (l Layout) Allocate(file disk.File, compact Compact, allocate func(file disk.File, off, n int64) error) error {
	size, from, n := l.FileSize(), l.FooterAt(), min(FooterPageSize+BlockSize, l.FileSize()-l.FooterAt())
	if compact != 0 {
		size, from, n = l.CompactSize(compact), 0, compact.end()
	}
	if err := file.Truncate(size); err != nil {
		return err
	}
	return allocate(file, from, n)
}
