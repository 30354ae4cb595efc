package linearizable

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// stripes has the threads extend a file with alternate records that share pages and leave gaps. Now and
// then one overwrites the start of a record that its neighbor has written, which must not come back,
// or reads the end of one. In every other round, truncated data lies where the gaps will be.
func stripes(r *round) error {
	const records, gap = 60, 10
	n, slot := len(r.threads), 100+r.rand.IntN(2*pageSize)
	want, written := make([]byte, records*n*slot-gap), make([]atomic.Int32, n)
	initial := filled(r.number % 2 * 10 * slot)
	var truncate sync.Once
	err := r.withHandles(initial, anyOf(buffered, direct, writeOnly), func(h *handle) (err error) {
		if truncate.Do(func() { err = unix.Ftruncate(h.fd, int64(min(len(initial), gap))) }); err != nil {
			return err
		}
		write := func(offset, length int, value byte) error {
			data := bytes.Repeat([]byte{value}, length)
			copy(want[offset:], data)
			return h.write(offset, data)
		}
		k, neighbor := 0, (h.id+1)%n
		return h.repeat(records, func() error {
			if err := write((k*n+h.id)*slot, slot-gap, byte(1+k)); err != nil {
				return err
			}
			k++
			written[h.id].Store(int32(k))
			last := int(written[neighbor].Load()) - 1
			offset := (last*n + neighbor) * slot
			switch dice := h.rand.IntN(60); {
			case last < 0:
			case dice < 3:
				return write(offset, gap, byte(100+k))
			case dice == 3 && h.access == direct:
				got, err := h.readFull(offset+slot-gap-1, 1)
				if err == nil && got[0] != byte(1+last) {
					err = fmt.Errorf("record %d of its neighbor reads %d", last, got[0])
				}
				return err
			}
			return nil
		})
	})
	if err != nil {
		return err
	}
	return r.checkContent(want)
}
