package chunkfile

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/changes"
	"github.com/distrifs/distrifs/proto"
)

// A chunk file of format 1; the others are in compact.go. Numbers are little endian. C is the
// capacity: the chunk size of the cluster, a power of two from 1 MiB to 1 GiB.
//
//	0           C bytes    the chunk's bytes, each at its own offset
//	C           4096       footer page
//	C + 4096    C / 1024   checksum table: one entry of 4 bytes for each block of 4096
//
// The file always has its full size, C + 4096 + C/1024, and is sparse. Bytes at
// and after the length are zero up to C; so are their table entries.
//
// Footer page:
//
//	 0   8   magic "DFSCHUNK"
//	 8   1   format: 1
//	 9   3   bits 0 to 23 of the write count
//	12   4   flags: bit 0 being written, bit 1 unclean, bit 2 reserved, bit 3 tagged;
//	         from feature level 16, bit 4 copied and bit 5 outdated;
//	         from feature level 17, bit 6 proof, see proof.go, and bit 7 history, see history.go;
//	         any other: a newer format
//	14   1   in place of flags 16 to 23, bits 24 to 31 of the write count
//	16  16   chunk UUID, as in the file's name
//	32   8   version, at least 1
//	40   8   length: bytes of the chunk that exist, at most C
//	48   8   C
//	56   4   zero
//	60   4   CRC-32C of bytes 0 to 59
//	64       zeros to the end of the page, but see reservation.go, tag.go and history.go
//
// The write count is the number of client writes applied at this version, modulo 2^32.
// It is 0 below feature level 17, because 0.5.0 takes any other for a newer format.
//
// Later formats keep magic, format and the CRC where they are. Only the first 124
// bytes are rewritten at once: they lie within one sector, so a crash leaves the old
// footer or the new one.
//
// A table entry is the CRC-32C of the block's 4096 bytes, XOR that of 4096 zero
// bytes (98f94189). So a block that was never written, which is a hole and reads
// as zeros, has entry 0, and so has one that was written with zeros: the two need
// not be distinguished, and a block with other bytes and entry 0 is corrupt.
const (
	FooterMagic    = "DFSCHUNK"
	footerFormat   = 1
	FooterPageSize = 4096
	FooterUsed     = 64 // bytes of the page that are in use

	FlagWriting  = 1 << 0                    // in a dirty interval: recovered after an unclean stop
	FlagUnclean  = 1 << 1                    // may lack acknowledged writes, until the master resolves that
	FlagReserved = 1 << 2                    // the page has a bitmap of reserved blocks
	FlagTagged   = 1 << 3                    // the page has the tag of a clone
	FlagsOfPage  = FlagReserved | FlagTagged // a file keeps these for life
	FlagCopied   = 1 << 4                    // unclean, and from a copy of a data directory: it may lack synced writes
	FlagOutdated = 1 << 5                    // likewise, and the master has seen a later state of the original
	FlagsOfCopy  = FlagCopied | FlagOutdated
	flagsDefined = FlagWriting | FlagUnclean | FlagsOfPage | FlagsOfCopy

	BlockSize = proto.BlockSize
	EntrySize = 4
)

// Footer is the decoded footer page.
type Footer struct {
	Flags    uint32
	Chunk    uuid.UUID
	Version  proto.Version
	Length   int64 // bytes
	Capacity int64 // bytes
	Compact  Compact
	Proof    Proof
	Writes   uint32
	History  changes.History
}

// Layout is the geometry of chunk files of one capacity.
type Layout int64

// FooterAt returns the offset of the footer page.
func (l Layout) FooterAt() int64 { return int64(l) }

// TableAt returns the offset of the checksum table.
func (l Layout) TableAt() int64 { return int64(l) + FooterPageSize }

// Blocks returns the capacity in blocks.
func (l Layout) Blocks() int64 { return int64(l) / BlockSize }

// FileSize returns the size of a format 1 file.
func (l Layout) FileSize() int64 { return l.TableAt() + l.Blocks()*EntrySize }

// BlocksOf counts the blocks that n bytes from offset 0 touch.
func BlocksOf(n int64) int64 { return (n + BlockSize - 1) / BlockSize }

// Encode writes the used part of the page into dst, which must hold FooterRewritten bytes. It leaves
// the place of the tag as it is, and the result includes that if a history follows.
func (f *Footer) Encode(dst []byte) []byte {
	copy(dst, FooterMagic)
	binary.LittleEndian.PutUint32(dst[8:], f.Compact.format()|f.Writes<<8)
	binary.LittleEndian.PutUint32(dst[12:], f.Flags)
	dst[14] = byte(f.Writes >> 24)
	copy(dst[16:], f.Chunk[:])
	binary.LittleEndian.PutUint64(dst[32:], uint64(f.Version))
	binary.LittleEndian.PutUint64(dst[40:], uint64(f.Length))
	binary.LittleEndian.PutUint64(dst[48:], uint64(f.Capacity))
	binary.LittleEndian.PutUint32(dst[56:], 0)
	f.Proof.encode(dst)
	dst = dst[:f.addHistory(dst)]
	binary.LittleEndian.PutUint32(dst[60:], crc32.Checksum(dst[:60], Castagnoli))
	return dst
}

// DecodeFooter parses a whole footer page. The caller knows the format from the file's size. The
// error is of kind Damaged or NewerFormat.
func DecodeFooter(page []byte, compact Compact) (Footer, error) {
	if len(page) != FooterPageSize {
		return Footer{}, Damaged("footer page has %d bytes instead of %d", len(page), FooterPageSize)
	}
	if string(page[:8]) != FooterMagic {
		return Footer{}, Damaged("footer page does not start with %q", FooterMagic)
	}
	if got, want := crc32.Checksum(page[:60], Castagnoli), binary.LittleEndian.Uint32(page[60:]); got != want {
		return Footer{}, Damaged("footer checksum mismatch: computed %08x, stored %08x", got, want)
	}
	if format := uint32(page[8]); format > NewestFormat {
		return Footer{}, &proto.Error{Kind: proto.NewerFormat, Detail: fmt.Sprintf("chunk file has format %d, but this version supports up to %d; upgrade the chunkserver", format, NewestFormat)}
	} else if format != compact.format() {
		return Footer{}, Damaged("footer has invalid format %d", format)
	}
	used := [FooterRewritten]byte(page)
	used[14] = 0
	history, err := cutHistory(&used, compact)
	if err != nil {
		return Footer{}, err
	}
	proof, err := cutProof(used[:])
	if err != nil {
		return Footer{}, err
	}
	if unknown := binary.LittleEndian.Uint32(used[12:]) &^ flagsDefined; unknown != 0 {
		return Footer{}, &proto.Error{Kind: proto.NewerFormat, Detail: fmt.Sprintf("chunk file has unknown flags %#x; upgrade the chunkserver", unknown)}
	}
	length, capacity := binary.LittleEndian.Uint64(used[40:]), binary.LittleEndian.Uint64(used[48:])
	if !proto.ValidChunkSize(capacity) || length > capacity || !compact.Holds(int64(length)) {
		return Footer{}, Damaged("footer has invalid length %d or capacity %d", length, capacity)
	}
	f := Footer{
		Flags:    binary.LittleEndian.Uint32(used[12:]),
		Chunk:    uuid.UUID(used[16:32]),
		Version:  proto.Version(binary.LittleEndian.Uint64(used[32:])),
		Length:   int64(length),
		Capacity: int64(capacity),
		Compact:  compact,
		Proof:    proof,
		Writes:   binary.LittleEndian.Uint32(page[8:])>>8 | uint32(page[14])<<24,
		History:  history,
	}
	padding, rest := page[FooterRewritten:], used[FooterUsed:]
	if f.Flags&FlagReserved != 0 {
		padding = padding[:len(padding)-ReservationSize]
	}
	if f.Flags&FlagTagged != 0 {
		rest = rest[TagSize:]
	}
	if f.Version == 0 || !IsZero(used[56:60]) || !IsZero(rest) || !IsZero(padding) {
		return Footer{}, Damaged("footer has invalid version %d or non-zero padding", f.Version)
	}
	return f, nil
}

// IsZero reports whether b holds only zeros.
func IsZero(b []byte) bool {
	for len(b) > 0 {
		n := min(len(b), BlockSize)
		if !bytes.Equal(b[:n], ZeroBlock[:n]) {
			return false
		}
		b = b[n:]
	}
	return true
}

// Damaged returns an error of kind Damaged.
func Damaged(format string, args ...any) error {
	return &proto.Error{Kind: proto.Damaged, Detail: fmt.Sprintf(format, args...)}
}
