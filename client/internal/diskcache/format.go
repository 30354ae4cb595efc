package diskcache

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// Formats 1 and 2. A file's data is divided into segments of 4 MiB, and those into blocks of 4 KiB. The
// last of each may be shorter. Numbers are little-endian.
//
//	DIR/distrifs-cache-1/
//	    CACHEDIR.TAG               tells backup programs to skip the directory
//	    lock                       flock(2)ed by the process that writes
//	    XX/INODE-SEGMENT-VERSION   one segment; all in lower-case hex without leading zeros
//
// XX is (INODE + SEGMENT) mod 64, with two digits. A segment's file has its data, and then a tag of
// 32 bytes for each block. A block that was not stored has a tag of zeros, or none.
//
// The digest of a key is the SHA-256 of "distrifs-cache-2" and then u64 epoch, inode, change counter
// and size. Its first 16 bytes are an AES key, and the next 8 are VERSION. A tag is the offer's log
// position (u64 epoch, u64 index), sealed with AES-GCM under that key and with the block as additional
// data. The nonce is the block's offset in the whole file as u64, and four zeros.
//
// Segments of format 1 have other digests, so they are only counted and evicted.
const (
	formatName   = "distrifs-cache-1" // of the directory
	format2Name  = "distrifs-cache-2"
	segmentSize  = 4 << 20
	blockSize    = 4096
	positionSize = 16
	tagSize      = positionSize + 16
	fanOut       = 64

	lockName   = "lock"
	markerName = "CACHEDIR.TAG"
	markerText = "Signature: 8a477f597d28d172789f06886806bc55\n# The read cache of a DistriFS mount. It may be deleted at any time.\n"
)

var (
	errAbsent  = errors.New("not stored")
	errDamaged = errors.New("a block does not match its tag")
)

// Position is a place in the master's log.
type Position struct{ Epoch, Index uint64 }

// History maps the master's earlier epochs to their last log index. It is immutable.
type History map[uint64]uint64

// Key names one content of a file, within one history of the cluster.
type Key struct {
	Epoch  uint64
	Inode  proto.InodeID
	Change uint64
	Size   int64

	At      Position // of the offer
	History History  // before At.Epoch
}

// Repeats reports whether two offers differ only in their log index.
func (k *Key) Repeats(o *Key) bool {
	return k.Epoch == o.Epoch && k.Inode == o.Inode && k.Change == o.Change && k.Size == o.Size &&
		k.At.Epoch == o.At.Epoch && len(k.History) == len(o.History)
}

// trusts reports whether the log that has this offer also has an earlier or later one at p.
func (k *Key) trusts(p Position) bool {
	end, known := k.History[p.Epoch]
	return p.Epoch == k.At.Epoch || known && p.Index <= end
}

// Align widens a range within the file to whole blocks.
func (k *Key) Align(off int64, n int) (start, end int64) {
	return off - off%blockSize, off + min(roundUp(off%blockSize+int64(n))-off%blockSize, k.Size-off)
}

func roundUp(n int64) int64 { return (n + blockSize - 1) / blockSize * blockSize }

// place is a segment of an inode, of which the cache has at most one version.
type place struct {
	inode   proto.InodeID
	segment uint64
}

// fileID is the name of a segment's file.
type fileID struct {
	place
	version uint64
}

func subdirectory(n uint64) string { return fmt.Sprintf("%02x", n%fanOut) }

// path is relative to the cache's own directory.
func (id fileID) path() string {
	return fmt.Sprintf("%s/%x-%x-%x", subdirectory(uint64(id.inode)+id.segment), uint64(id.inode), id.segment, id.version)
}

// parsePath accepts only what path returns.
func parsePath(path string) (id fileID, ok bool) {
	_, name, _ := strings.Cut(path, "/")
	var numbers [3]uint64
	for i := range numbers {
		var text string
		text, name, _ = strings.Cut(name, "-")
		numbers[i], _ = strconv.ParseUint(text, 16, 64) // the comparison below finds an error
	}
	id = fileID{place{proto.InodeID(numbers[0]), numbers[1]}, numbers[2]}
	return id, id.path() == path
}

// segment reads and writes the blocks of one segment's file.
type segment struct {
	fileID
	key           *Key
	start, length int64 // in the whole file
	secret        [16]byte
}

// segmentAt returns the segment with an offset, which is below k.Size.
func (k *Key) segmentAt(off int64) segment {
	text := []byte(format2Name)
	for _, n := range []uint64{k.Epoch, uint64(k.Inode), k.Change, uint64(k.Size)} {
		text = binary.LittleEndian.AppendUint64(text, n)
	}
	digest, start := sha256.Sum256(text), off-off%segmentSize
	return segment{
		fileID: fileID{place{k.Inode, uint64(off / segmentSize)}, binary.LittleEndian.Uint64(digest[16:])},
		key:    k, start: start, length: min(segmentSize, k.Size-start), secret: [16]byte(digest[:16]),
	}
}

// fileSize is that of the file with all blocks.
func (s *segment) fileSize() int64 { return s.length + s.tagBytes(s.length) }

func (s *segment) tagBytes(data int64) int64 { return roundUp(data) / blockSize * tagSize }

func (s *segment) tagOffset(off int64) int64 { return s.length + s.tagBytes(off-s.start) }

// eachBlock calls fn for the blocks in p, which begin at off, until it fails.
func (s *segment) eachBlock(p []byte, off int64, fn func(gcm cipher.AEAD, nonce, block []byte) error) error {
	secret, err := aes.NewCipher(s.secret[:])
	if err != nil {
		return err
	}
	gcm, err := cipher.NewGCM(secret)
	if err != nil {
		return err
	}
	nonce := make([]byte, gcm.NonceSize())
	for at := 0; at < len(p) && err == nil; at += blockSize {
		binary.LittleEndian.PutUint64(nonce, uint64(off)+uint64(at))
		err = fn(gcm, nonce, p[at:min(at+blockSize, len(p))])
	}
	return err
}

// write stores whole blocks. The tags come last, so that a concurrent read finds no damage.
func (s *segment) write(f io.WriterAt, p []byte, off int64) error {
	position := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(nil, s.key.At.Epoch), s.key.At.Index)
	tags := make([]byte, 0, s.tagBytes(int64(len(p))))
	err := s.eachBlock(p, off, func(gcm cipher.AEAD, nonce, block []byte) error {
		tags = gcm.Seal(tags, nonce, position, block)
		return nil
	})
	if err == nil {
		_, err = f.WriteAt(p, off-s.start)
	}
	if err == nil {
		_, err = f.WriteAt(tags, s.tagOffset(off))
	}
	return err
}

// read fills p with whole blocks, or fails. The content of p is then undefined. A block from another
// history is absent.
func (s *segment) read(f io.ReaderAt, p []byte, off int64) error {
	tags := make([]byte, s.tagBytes(int64(len(p))))
	if err := readFull(f, tags, s.tagOffset(off)); err != nil {
		return err
	}
	for tag := range slices.Chunk(tags, tagSize) {
		if [tagSize - positionSize]byte(tag[positionSize:]) == [tagSize - positionSize]byte{} {
			return errAbsent
		}
	}
	if err := readFull(f, p, off-s.start); err != nil {
		return err
	}
	position := make([]byte, positionSize)
	return s.eachBlock(p, off, func(gcm cipher.AEAD, nonce, block []byte) error {
		if _, err := gcm.Open(position[:0], nonce, tags[:tagSize], block); err != nil {
			return errDamaged
		}
		if !s.key.trusts(Position{binary.LittleEndian.Uint64(position), binary.LittleEndian.Uint64(position[8:])}) {
			return errAbsent
		}
		tags = tags[tagSize:]
		return nil
	})
}

func readFull(f io.ReaderAt, p []byte, off int64) error {
	switch n, err := f.ReadAt(p, off); {
	case n == len(p):
		return nil
	case errors.Is(err, io.EOF):
		return errAbsent
	default:
		return err
	}
}
