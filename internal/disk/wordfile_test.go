package disk

import (
	"bytes"
	"reflect"
	"slices"
	"testing"
)

const magic = "DFSTEST1"

func TestDamageIsDetected(t *testing.T) {
	data := EncodeWords(magic, 1, 2, 3, 1<<63)
	if got, err := DecodeWords(magic, 2, data); !reflect.DeepEqual(got, [][]uint64{{1, 2}, {3, 1 << 63}}) {
		t.Fatalf("decoded %v, %v", got, err)
	}
	for i := range data {
		flipped := bytes.Clone(data)
		flipped[i] ^= 1
		for _, bad := range [][]byte{flipped, data[:i]} {
			if _, err := DecodeWords(magic, 2, bad); err == nil {
				t.Errorf("accepted %x", bad)
			}
		}
	}
}

func FuzzDecode(f *testing.F) {
	f.Add(EncodeWords(magic, 1, 2, 3))
	f.Add(EncodeWords(magic, 1, 2))
	f.Fuzz(func(t *testing.T, data []byte) {
		records, err := DecodeWords(magic, 3, data)
		if err != nil {
			return
		}
		if int64(len(data)) != WordFileSize(magic, 3*len(records)) || !bytes.Equal(EncodeWords(magic, slices.Concat(records...)...), data) {
			t.Errorf("%x decoded to %v", data, records)
		}
	})
}
