package index

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/proto"
)

// The file "index" of a data directory caches chunk footers, so that a start need not read them.
// Format 1 is a header followed by a log of records. Numbers are little endian.
//
// The header is a wordfile of 76 bytes with the magic "DFSINDX1" and these words:
//
//	0, 1  the directory's UUID, as in the superblock
//	2     disk.Birth of this file, which is wrong in any copy of it
//	3, 4  two incarnations, one of which the superblock must have
//	5     1 after a clean stop, else 0; it must be 1 if the superblock says "clean"
//	6     the number of records; bytes after them are ignored
//	7     the CRC-32C of all records
//
// A record has 24 bytes:
//
//	 0  8  chunk id
//	 8  8  version; 0 revokes the chunk's entry, and the other fields are then 0 too
//	16  4  length, at most the chunk size
//	20  4  footer flags: any but "being written"
//
// A chunk's last record is its entry. It says that the chunk's file, if there is one, has a
// durable footer of either format with these values. It does not say that the file exists.
//
// The header lies within one sector and is overwritten in place. An index that breaks any rule
// above, or has another magic, is discarded as a whole.
const (
	magic       = "DFSINDX1"
	headerWords = 8
	headerSize  = 76
	recordSize  = 24
	readBatch   = 4096 // records read at once
)

type header struct {
	dir          uuid.UUID
	birth        uint64
	incarnations [2]uint64
	closed       bool
	records      int64
	sum          uint32
}

func (h *header) encode() []byte {
	var closed uint64
	if h.closed {
		closed = 1
	}
	return disk.EncodeWords(magic, binary.LittleEndian.Uint64(h.dir[:]), binary.LittleEndian.Uint64(h.dir[8:]),
		h.birth, h.incarnations[0], h.incarnations[1], closed, uint64(h.records), uint64(h.sum))
}

// end is the offset of the next record.
func (h *header) end() int64 { return headerSize + h.records*recordSize }

// append writes encoded records and counts them. The caller writes the header.
func (h *header) append(file io.WriterAt, records []byte) error {
	if len(records) == 0 {
		return nil
	}
	_, err := file.WriteAt(records, h.end())
	h.records += int64(len(records) / recordSize)
	h.sum = crc32.Update(h.sum, chunkfile.Castagnoli, records)
	return err
}

// readHeader reads the header of a file of the given size.
func readHeader(file io.ReaderAt, size int64) (header, error) {
	raw := make([]byte, headerSize)
	if n, err := file.ReadAt(raw, 0); n < len(raw) {
		return header{}, fmt.Errorf("read the header: %w", err)
	}
	records, err := disk.DecodeWords(magic, headerWords, raw)
	if err != nil {
		return header{}, chunkfile.Damaged("%v", err)
	}
	w := records[0]
	if w[5] > 1 || w[6] > uint64(size-headerSize)/recordSize || w[7]>>32 != 0 {
		return header{}, chunkfile.Damaged("the header is invalid, or the file is truncated")
	}
	return header{uuid.UUID(raw[len(magic):]), w[2], [2]uint64{w[3], w[4]}, w[5] == 1, int64(w[6]), uint32(w[7])}, nil
}

// Record is an entry of the index: the values in a chunk's durable footer.
type Record struct {
	Id      proto.ChunkID
	Version proto.Version
	Length  uint32
	Flags   uint32
}

func (r Record) appendTo(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, uint64(r.Id))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(r.Version))
	dst = binary.LittleEndian.AppendUint32(dst, r.Length)
	return binary.LittleEndian.AppendUint32(dst, r.Flags)
}

// recordLog holds the records of each subdirectory, oldest first.
type recordLog [256][]Record

func readLog(file io.ReaderAt, h header, chunkSize int64, subdirOf func(proto.ChunkID) int) (*recordLog, error) {
	log, sum := new(recordLog), uint32(0)
	buffer := make([]byte, min(h.records, readBatch)*recordSize)
	for off := int64(headerSize); off < h.end(); off += int64(len(buffer)) {
		raw := buffer[:min(int64(len(buffer)), h.end()-off)]
		if n, err := file.ReadAt(raw, off); n < len(raw) {
			return nil, fmt.Errorf("read records: %w", err)
		}
		sum = crc32.Update(sum, chunkfile.Castagnoli, raw)
		for ; len(raw) > 0; raw = raw[recordSize:] {
			r := Record{
				proto.ChunkID(binary.LittleEndian.Uint64(raw)), proto.Version(binary.LittleEndian.Uint64(raw[8:])),
				binary.LittleEndian.Uint32(raw[16:]), binary.LittleEndian.Uint32(raw[20:]),
			}
			if int64(r.Length) > chunkSize || r.Flags&^(chunkfile.FlagUnclean|chunkfile.FlagsOfPage|chunkfile.FlagsOfCopy) != 0 || r.Version == 0 && r.Length|r.Flags != 0 {
				return nil, chunkfile.Damaged("invalid record for chunk %v", r.Id)
			}
			n := subdirOf(r.Id)
			log[n] = append(log[n], r)
		}
	}
	if sum != h.sum {
		return nil, chunkfile.Damaged("checksum mismatch")
	}
	return log, nil
}

// take removes the records of a subdirectory and returns its entries.
func (l *recordLog) take(subdirectory uint8) map[proto.ChunkID]Record {
	entries := make(map[proto.ChunkID]Record, len(l[subdirectory]))
	for _, r := range l[subdirectory] {
		if r.Version == 0 {
			delete(entries, r.Id)
		} else {
			entries[r.Id] = r
		}
	}
	l[subdirectory] = nil
	return entries
}
