package linearizable

import (
	"errors"
	"fmt"
	"os"
	"slices"

	"github.com/anishathalye/porcupine"
)

// The file ends within its second page, which the kernel treats specially.
const registerFileSize = pageSize + 1000

// registerOffsets are the bytes that the threads compete for. A single byte cannot tear.
var registerOffsets = []int{0, pageSize - 1, pageSize, registerFileSize - 1}

// byteCall is a read or a write of one register.
type byteCall struct {
	write  bool
	offset int
	value  byte // unique among the writes of a round
	access access
	kernel int
}

func (c byteCall) apply(current byte) (bool, byte) { return c.write || c.value == current, c.value }

func (c byteCall) String() string {
	if c.write {
		return fmt.Sprintf("%s write of %d", c.access.name, c.value)
	}
	return fmt.Sprintf("%s read: %d", c.access.name, c.value)
}

// registers has all threads read and overwrite the same few bytes.
func registers(choices ...access) func(*round) error {
	const callsPerThread = (filler - 1) / maxThreads
	return func(r *round) error {
		histories := make([][]porcupine.Operation, len(r.threads))
		record := func(t *thread, began, ended int64, c byteCall) {
			c.kernel = r.kernel(t.mount)
			op := porcupine.Operation{ClientId: t.id, Input: c, Call: began, Return: ended}
			histories[t.id] = append(histories[t.id], op)
		}
		recordRead := func(t *thread, began int64, how access, start int, data []byte) error {
			ended := r.now()
			for i, value := range data {
				if slices.Contains(registerOffsets, start+i) {
					record(t, began, ended, byteCall{offset: start + i, value: value, access: how})
				} else if value != filler {
					return fmt.Errorf("read %d at byte %d, which was never changed", value, start+i)
				}
			}
			return nil
		}
		err := r.withHandles(filled(registerFileSize), anyOf(choices...), func(h *handle) error {
			value := byte(h.id * callsPerThread)
			read := func(offset int) error {
				start, began := offset/pageSize*pageSize, r.now()
				data, err := h.readFull(start, min(pageSize, registerFileSize-start))
				if err != nil {
					return err
				}
				return recordRead(h.thread, began, h.access, start, data)
			}
			write := func(h *handle, offset int) error {
				began := r.now()
				value++
				if err := h.write(offset, []byte{value}); err != nil {
					return err
				}
				err := h.publish()
				record(h.thread, began, r.now(), byteCall{write: true, offset: offset, value: value, access: h.access})
				return err
			}
			return h.repeat(callsPerThread, func() error {
				if err := h.sometimesReopen(); err != nil {
					return err
				}
				switch offset := pick(h.rand, registerOffsets); {
				case h.access == directReadOnly && h.rand.IntN(8) == 0: // no disk cache has a file while it is open for writing
					w := &handle{thread: h.thread, choices: []access{writeOnly, direct, mapped}, fd: -1}
					if err := w.reopen(); err != nil {
						return err
					}
					return errors.Join(write(w, offset), w.close())
				case h.access == directReadOnly:
					return h.repeat(4, func() error { return read(offset) })
				case h.rand.IntN(5) < 3:
					return read(offset)
				default:
					return write(h, offset)
				}
			})
		})
		if err != nil {
			return err
		}
		for _, t := range r.threads[:mounts] {
			began := r.now()
			data, err := os.ReadFile(r.path(t.mount, dataFile))
			if err != nil || len(data) != registerFileSize {
				return fmt.Errorf("%v, at the end: read %d bytes: %v", t, len(data), err)
			}
			if err := recordRead(t, began, readOnly, 0, data); err != nil {
				return fmt.Errorf("%v, at the end: %w", t, err)
			}
		}
		return checkRegisters(slices.Concat(histories...))
	}
}

func checkRegisters(calls []porcupine.Operation) error {
	for _, offset := range registerOffsets {
		history := slices.DeleteFunc(slices.Clone(calls), func(op porcupine.Operation) bool {
			return op.Input.(byteCall).offset != offset || readsPendingWrite(op, calls)
		})
		if err := checkHistory(byte(filler), history); err != nil {
			return fmt.Errorf("byte %d: %w", offset, err)
		}
	}
	return nil
}

// readsPendingWrite reports whether a read returned a write in progress from its own page cache. A
// store, or fuse_fill_write_pages, changes the page before the mount hears of it.
func readsPendingWrite(op porcupine.Operation, calls []porcupine.Operation) bool {
	read := op.Input.(byteCall)
	return !read.write && slices.ContainsFunc(calls, func(other porcupine.Operation) bool {
		c := other.Input.(byteCall)
		same := c.offset == read.offset && c.value == read.value && c.kernel == read.kernel
		return c.write && c.access != direct && same && overlap(op, other)
	})
}

// disjointStores gives each thread every nth byte of a few pages. A thread must always read back
// its own bytes, and the file must end up with all of them, with or without msync.
func disjointStores(r *round) error {
	const size, stores = 2*pageSize + 1000, 30
	want, n := filled(size), len(r.threads)
	choices := anyOf(mapped)
	if r.number%2 == 1 {
		choices = anyOf(mapped, mapped, buffered, direct)
	}
	err := r.withHandles(want, choices, func(h *handle) error {
		value := byte(0)
		return h.repeat(stores, func() error {
			if err := h.sometimesReopen(); err != nil {
				return err
			}
			offset := h.rand.IntN(size/n)*n + h.id
			value++
			want[offset] = value
			if err := h.write(offset, []byte{value}); err != nil {
				return err
			}
			switch h.rand.IntN(8) {
			case 0:
				return h.publish()
			case 1, 2:
				got, err := h.readFull(0, size)
				for i := h.id; i < size && err == nil; i += n {
					if got[i] != want[i] {
						err = fmt.Errorf("its own byte %d reads %d, want %d", i, got[i], want[i])
					}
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
