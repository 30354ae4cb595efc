package loan

import (
	"encoding/binary"
	"hash/crc32"
	"os"
	"path/filepath"
	"strconv"
	"sync"
	"time"

	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// Replica is a chunk file that was borrowed. It may be read from any goroutine, also
// while it is being closed: such a read fails.
type Replica struct {
	Geometry
	file  disk.Reader
	waits disk.Waits
	dir   string
}

// NewReplica reads a chunk file of that geometry, which becomes its own.
func NewReplica(file *os.File, g Geometry) *Replica {
	r := &Replica{Geometry: g}
	if raw, err := file.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) { // the directory is only for people
			if path, err := os.Readlink("/proc/self/fd/" + strconv.Itoa(int(fd))); err == nil {
				r.dir = filepath.Dir(filepath.Dir(path))
			}
		})
	}
	r.file = disk.Opened(file)
	return r
}

// Dir returns the data directory of the replica, or "" if that is unknown.
func (r *Replica) Dir() string { return r.dir }

// maxBlocks is how many blocks one system call brings.
const maxBlocks = 256

// scratch is the memory of one read under way.
type scratch struct {
	block   [blockSize]byte
	table   [maxBlocks * entrySize]byte
	seal    [sealSize]byte
	compact [maxCompact]byte
}

var (
	scratches  = sync.Pool{New: func() any { return new(scratch) }}
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	zeroSum    = crc32.Checksum(make([]byte, blockSize), castagnoli)
)

// Read fills p from off with bytes that match their checksums, if the file still is of
// the version that was borrowed; what was never written is zero. An error is a doubt, in
// which p holds anything: DataCorrupt if bytes do not fit, WrongVersion, or IO.
func (r *Replica) Read(p []byte, off int64) error { return r.ReadSums(p, off, nil) }

// ReadSums is Read. sums, if not nil, gets the CRC-32C of each block of p, of which the last may
// be cut off; off is a border of blocks then.
func (r *Replica) ReadSums(p []byte, off int64, sums []uint32) error {
	if off < 0 || off > r.Capacity || int64(len(p)) > r.Capacity-off {
		return proto.E(proto.Range, "read", "local chunk file", "range is past the end of the replica")
	}
	s := scratches.Get().(*scratch)
	defer scratches.Put(s)
	if r.compact() {
		return r.readCompact(s, p, off, sums)
	}
	for len(p) > 0 {
		n, err := r.readSome(s, p, off, sums)
		if err != nil {
			return err
		}
		if sums != nil {
			sums = sums[(n+blockSize-1)/blockSize:]
		}
		p, off = p[n:], off+int64(n)
	}
	if _, err := r.file.ReadAt(s.seal[:], r.SealAt); err != nil {
		return failed(err)
	}
	if s.seal != r.Seal {
		return versionChanged()
	}
	return nil
}

// readCompact reads from a file whose bytes, entries and seal are adjacent. It checks the first
// block for any range, because the chunk may have grown in another file.
func (r *Replica) readCompact(s *scratch, p []byte, off int64, sums []uint32) error {
	if !r.valid() {
		return proto.E(proto.Malformed, "read", "local chunk file", "invalid file layout")
	}
	file := s.compact[:r.compactBlocks()*blockSize]
	if _, err := r.file.ReadAt(file, 0); err != nil {
		return failed(err)
	}
	if [sealSize]byte(file[r.SealAt:]) != r.Seal {
		return versionChanged()
	}
	copy(s.table[:], file[r.TableAt:r.SealAt])
	clear(file[r.TableAt:])
	for block := range r.compactBlocks() {
		at := block * blockSize
		if block > 0 && (at+blockSize <= off || at >= off+int64(len(p))) {
			continue
		}
		entry := binary.LittleEndian.Uint32(s.table[block*entrySize:])
		if want := crc32.Checksum(file[at:at+blockSize], castagnoli) ^ zeroSum; entry == ^want {
			return proto.E(proto.WrongVersion, "read", "local chunk file", "the replica moved to another file")
		} else if entry != want {
			return mismatch()
		}
	}
	clear(p[copy(p, file[min(off, int64(len(file))):]):])
	for i := 0; sums != nil && i*blockSize < len(p); i++ {
		sums[i] = crc32.Checksum(p[i*blockSize:min(len(p), (i+1)*blockSize)], castagnoli)
	}
	return nil
}

// readSome reads whole blocks straight into p, or a part of one.
func (r *Replica) readSome(s *scratch, p []byte, off int64, sums []uint32) (n int, err error) {
	within := int(off % blockSize)
	whole := min(len(p)/blockSize, maxBlocks) * blockSize
	if within == 0 && whole > 0 {
		return whole, r.readBlocks(s, p[:whole], off, sums)
	}
	if err := r.readBlocks(s, s.block[:], off-int64(within), nil); err != nil {
		return 0, err
	}
	n = copy(p, s.block[within:])
	if sums != nil {
		sums[0] = crc32.Checksum(p[:n], castagnoli)
	}
	return n, nil
}

// readBlocks fills p, some whole blocks, from off, and sums unless it is nil.
func (r *Replica) readBlocks(s *scratch, p []byte, off int64, sums []uint32) error {
	began := time.Now()
	if _, err := r.file.ReadAt(p, off); err != nil {
		return failed(err)
	}
	r.waits.Took(time.Since(began), len(p), r.file, r.Length)
	entries := s.table[:len(p)/blockSize*entrySize]
	if _, err := r.file.ReadAt(entries, r.TableAt+off/blockSize*entrySize); err != nil {
		return failed(err)
	}
	for block := 0; len(p) > 0; block, p, entries = block+1, p[blockSize:], entries[entrySize:] {
		sum := crc32.Checksum(p[:blockSize], castagnoli)
		if sum^zeroSum != binary.LittleEndian.Uint32(entries) {
			return mismatch()
		}
		if sums != nil {
			sums[block] = sum
		}
	}
	return nil
}

func versionChanged() error {
	return proto.E(proto.WrongVersion, "read", "local chunk file", "the replica's version changed")
}

func mismatch() error {
	return proto.E(proto.DataCorrupt, "read", "local chunk file", "checksum mismatch or concurrent write")
}

func failed(err error) error {
	return &proto.Error{Kind: proto.IO, Op: "read", Subject: "local chunk file", Err: err}
}

// Close gives the file back.
func (r *Replica) Close() error { return r.file.Close() }
