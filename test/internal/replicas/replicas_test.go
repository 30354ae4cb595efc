package replicas

import (
	"bytes"
	"hash/crc32"
	"math/rand/v2"
	"testing"
)

func TestWholeBlocksGetOneChecksum(t *testing.T) {
	const off = blockSize - 100
	p := make([]byte, 100+2*blockSize+200)
	rand.NewChaCha8([32]byte{}).Read(p)
	was := bytes.Clone(p)
	EqualizeChecksums(p, off)
	first, second := p[100:][:blockSize], p[100+blockSize:][:blockSize]
	if crc32.Checksum(first, castagnoli) != crc32.Checksum(second, castagnoli) || bytes.Equal(first, second) {
		t.Error("want different blocks with one checksum")
	}
	if count, at := differences(p, was); count != 2*crc32.Size || at != 100+BodySize {
		t.Errorf("%d bytes from %d on were changed, want only the ends of the whole blocks", count, at)
	}
}
