package chunk

import (
	"bytes"
	"hash/crc32"
	"maps"
	"os"
	"testing"

	"github.com/google/uuid"

	"github.com/distrifs/distrifs/proto"
)

func encodeIndex(h indexHeader, records ...indexRecord) []byte {
	var raw []byte
	for _, r := range records {
		raw = r.appendTo(raw)
	}
	h.records, h.sum = int64(len(records)), crc32.Checksum(raw, castagnoli)
	return append(h.encode(), raw...)
}

func decodeIndex(data []byte) (indexHeader, map[proto.ChunkID]indexRecord, error) {
	h, err := readIndexHeader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return h, nil, err
	}
	log, err := readIndexLog(bytes.NewReader(data), h, testCapacity)
	if err != nil {
		return h, nil, err
	}
	entries := map[proto.ChunkID]indexRecord{}
	for subdirectory := range len(log) {
		maps.Copy(entries, log.take(uint8(subdirectory)))
	}
	return h, entries, nil
}

var (
	goldenHeader = indexHeader{
		folder: uuid.MustParse("00112233-4455-4677-8899-aabbccddeeff"), birth: 1_700_000_000_123_456_789,
		incarnations: [2]uint64{3<<20 | 7, 4<<20 | 7}, closed: true,
	}
	goldenRecords = []indexRecord{
		{1, 1, 5000, 0}, {2, 1, 10, 0}, {3<<32 | 1, 1 << 40, testCapacity, flagUnclean}, {id: 1}, {id: 2}, {1, 2, 0, 0},
	}
)

func TestIndexGolden(t *testing.T) {
	golden, err := os.ReadFile("testdata/index")
	must(t, err)
	if !bytes.Equal(encodeIndex(goldenHeader, goldenRecords...), golden) {
		t.Error("the format of the index has changed")
	}
	h, entries, err := decodeIndex(golden)
	h.records, h.sum = 0, 0
	want := map[proto.ChunkID]indexRecord{1: goldenRecords[5], 3<<32 | 1: goldenRecords[2]}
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
	f.Add(golden[indexHeaderSize:], true)
	f.Add(indexRecord{1, 1, testCapacity + 1, 0}.appendTo(nil), true)
	f.Add(indexRecord{1, 1, 1, flagWriting}.appendTo(nil), true)
	f.Fuzz(func(t *testing.T, data []byte, addHeader bool) {
		if addHeader { // lets the fuzzer past the checksums
			h := indexHeader{records: int64(len(data) / indexRecordSize)}
			h.sum = crc32.Checksum(data[:h.records*indexRecordSize], castagnoli)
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
			if e.version == 0 || e.length > testCapacity || e.flags&^flagUnclean != 0 || !bytes.Contains(data[:h.end()], e.appendTo(nil)) {
				t.Errorf("accepted %+v", e)
			}
		}
	})
}
