package erasure

import (
	"math/bits"
	"sync"
)

// pools[n] holds buffers of 2^n bytes.
var pools [bits.UintSize]sync.Pool

// getBuffer returns at least size bytes of undefined content.
func getBuffer(size int) *[]byte {
	class := bits.Len(uint(size - 1))
	if buffer, ok := pools[class].Get().(*[]byte); ok {
		return buffer
	}
	return new(make([]byte, 1<<class))
}

func putBuffer(buffer *[]byte) { pools[bits.Len(uint(len(*buffer)-1))].Put(buffer) }
