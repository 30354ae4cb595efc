package chunk

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/internal/wordfile"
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
//	6     the number of records; bytes after them mean nothing
//	7     the CRC-32C of all records
//
// A record has 24 bytes:
//
//	 0  8  chunk id
//	 8  8  version; 0 revokes the chunk's entry, and the other fields are then 0 too
//	16  4  length, at most the chunk size
//	20  4  footer flags: only "unclean" may be set
//
// A chunk's last record is its entry. It says that the chunk's file, if there is one, has a
// durable footer of either format with these values. It does not say that the file exists.
//
// The header lies within one sector and is overwritten in place. An index that breaks any rule
// above, or has another magic, is discarded as a whole.
const (
	indexName       = "index"
	indexMagic      = "DFSINDX1"
	indexWords      = 8
	indexHeaderSize = 76
	indexRecordSize = 24
	indexBatch      = 4096 // records read at once
)

type indexHeader struct {
	folder       uuid.UUID
	birth        uint64
	incarnations [2]uint64
	closed       bool
	records      int64
	sum          uint32
}

func (h *indexHeader) encode() []byte {
	var closed uint64
	if h.closed {
		closed = 1
	}
	return wordfile.Encode(indexMagic, binary.LittleEndian.Uint64(h.folder[:]), binary.LittleEndian.Uint64(h.folder[8:]),
		h.birth, h.incarnations[0], h.incarnations[1], closed, uint64(h.records), uint64(h.sum))
}

// end is the offset of the next record.
func (h *indexHeader) end() int64 { return indexHeaderSize + h.records*indexRecordSize }

// append writes encoded records and counts them. The caller writes the header.
func (h *indexHeader) append(file io.WriterAt, records []byte) error {
	if len(records) == 0 {
		return nil
	}
	_, err := file.WriteAt(records, h.end())
	h.records += int64(len(records) / indexRecordSize)
	h.sum = crc32.Update(h.sum, castagnoli, records)
	return err
}

// readIndexHeader reads the header of a file of the given size.
func readIndexHeader(file io.ReaderAt, size int64) (indexHeader, error) {
	raw := make([]byte, indexHeaderSize)
	if n, err := file.ReadAt(raw, 0); n < len(raw) {
		return indexHeader{}, fmt.Errorf("read the header: %w", err)
	}
	records, err := wordfile.Decode(indexMagic, indexWords, raw)
	if err != nil {
		return indexHeader{}, damaged("%v", err)
	}
	w := records[0]
	if w[5] > 1 || w[6] > uint64(size-indexHeaderSize)/indexRecordSize || w[7]>>32 != 0 {
		return indexHeader{}, damaged("the header is invalid, or the file is truncated")
	}
	return indexHeader{uuid.UUID(raw[len(indexMagic):]), w[2], [2]uint64{w[3], w[4]}, w[5] == 1, int64(w[6]), uint32(w[7])}, nil
}

type indexRecord struct {
	id      proto.ChunkID
	version proto.Version
	length  uint32
	flags   uint32
}

func (r indexRecord) appendTo(dst []byte) []byte {
	dst = binary.LittleEndian.AppendUint64(dst, uint64(r.id))
	dst = binary.LittleEndian.AppendUint64(dst, uint64(r.version))
	dst = binary.LittleEndian.AppendUint32(dst, r.length)
	return binary.LittleEndian.AppendUint32(dst, r.flags)
}

// indexLog holds the records of each subdirectory, oldest first.
type indexLog [256][]indexRecord

func readIndexLog(file io.ReaderAt, h indexHeader, chunkSize int64) (*indexLog, error) {
	log, sum := new(indexLog), uint32(0)
	buffer := make([]byte, min(h.records, indexBatch)*indexRecordSize)
	for off := int64(indexHeaderSize); off < h.end(); off += int64(len(buffer)) {
		raw := buffer[:min(int64(len(buffer)), h.end()-off)]
		if n, err := file.ReadAt(raw, off); n < len(raw) {
			return nil, fmt.Errorf("read records: %w", err)
		}
		sum = crc32.Update(sum, castagnoli, raw)
		for ; len(raw) > 0; raw = raw[indexRecordSize:] {
			r := indexRecord{
				proto.ChunkID(binary.LittleEndian.Uint64(raw)), proto.Version(binary.LittleEndian.Uint64(raw[8:])),
				binary.LittleEndian.Uint32(raw[16:]), binary.LittleEndian.Uint32(raw[20:]),
			}
			if int64(r.length) > chunkSize || r.flags&^flagUnclean != 0 || r.version == 0 && r.length|r.flags != 0 {
				return nil, damaged("invalid record for chunk %v", r.id)
			}
			log[uint8(r.id)] = append(log[uint8(r.id)], r)
		}
	}
	if sum != h.sum {
		return nil, damaged("checksum mismatch")
	}
	return log, nil
}

// take removes the records of a subdirectory and returns its entries.
func (l *indexLog) take(subdirectory uint8) map[proto.ChunkID]indexRecord {
	entries := make(map[proto.ChunkID]indexRecord, len(l[subdirectory]))
	for _, r := range l[subdirectory] {
		if r.version == 0 {
			delete(entries, r.id)
		} else {
			entries[r.id] = r
		}
	}
	l[subdirectory] = nil
	return entries
}
