package index

import (
	"bytes"
	"hash/crc32"
	"maps"
	"os"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/proto"
)

const testCapacity = 1 << 20

func encodeIndex(h header, records ...Record) []byte {
	var raw []byte
	for _, r := range records {
		raw = r.appendTo(raw)
	}
	h.records, h.sum = int64(len(records)), crc32.Checksum(raw, chunkfile.Castagnoli)
	return append(h.encode(), raw...)
}

func decodeIndex(data []byte) (header, map[proto.ChunkID]Record, error) {
	h, err := readHeader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return h, nil, err
	}
	log, err := readLog(bytes.NewReader(data), h, testCapacity, lowByte)
	if err != nil {
		return h, nil, err
	}
	entries := map[proto.ChunkID]Record{}
	for subdirectory := range len(log) {
		maps.Copy(entries, log.take(uint8(subdirectory)))
	}
	return h, entries, nil
}

var (
	goldenHeader = header{
		dir: uuid.MustParse("00112233-4455-4677-8899-aabbccddeeff"), birth: 1_700_000_000_123_456_789,
		incarnations: [2]uint64{3<<20 | 7, 4<<20 | 7}, closed: true,
	}
	goldenRecords = []Record{
		{1, 1, 5000, 0}, {2, 1, 10, 0}, {3<<32 | 1, 1 << 40, testCapacity, chunkfile.FlagUnclean}, {Id: 1}, {Id: 2}, {1, 2, 0, 0},
	}
)

func TestIndexGolden(t *testing.T) {
	golden, err := os.ReadFile("testdata/index")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(encodeIndex(goldenHeader, goldenRecords...), golden) {
		t.Error("the format of the index has changed")
	}
	h, entries, err := decodeIndex(golden)
	h.records, h.sum = 0, 0
	want := map[proto.ChunkID]Record{1: goldenRecords[5], 3<<32 | 1: goldenRecords[2]}
	if err != nil || h != goldenHeader || !maps.Equal(entries, want) {
		t.Errorf("decoded %+v, %v, %v", h, entries, err)
	}
	for i := range golden {
		flipped := bytes.Clone(golden)
		flipped[i] ^= 1 << (i % 8)
		if _, _, err := decodeIndex(flipped); err == nil {
			t.Errorf("a flipped bit in byte %d is accepted", i)
		}
		if _, _, err := decodeIndex(golden[:i]); err == nil {
			t.Errorf("the first %d bytes are accepted", i)
		}
	}
}

func FuzzIndex(f *testing.F) {
	golden := encodeIndex(goldenHeader, goldenRecords...)
	f.Add(golden, false)
	f.Add(golden[headerSize:], true)
	f.Add(Record{1, 1, testCapacity + 1, 0}.appendTo(nil), true)
	for bit := range 32 {
		f.Add(Record{1, 1, 1, 1 << bit}.appendTo(nil), true)
	}
	const allowed = chunkfile.FlagUnclean | chunkfile.FlagReserved | chunkfile.FlagTagged | chunkfile.FlagCopied | chunkfile.FlagOutdated
	f.Fuzz(func(t *testing.T, data []byte, addHeader bool) {
		if addHeader { // lets the fuzzer past the checksums
			h := header{records: int64(len(data) / recordSize)}
			h.sum = crc32.Checksum(data[:h.records*recordSize], chunkfile.Castagnoli)
			data = append(h.encode(), data...)
		}
		h, entries, err := decodeIndex(data)
		if err != nil {
			return
		}
		if !bytes.HasPrefix(data, h.encode()) {
			t.Errorf("header %+v has another encoding", h)
		}
		for _, e := range entries {
			if e.Version == 0 || e.Length > testCapacity || e.Flags&^allowed != 0 || !bytes.Contains(data[:h.end()], e.appendTo(nil)) {
				t.Errorf("accepted %+v", e)
			}
		}
	})
}

func lowByte(id proto.ChunkID) int { return int(uint8(id)) }
