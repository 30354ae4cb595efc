package succession

import (
	"bytes"
	"encoding/gob"
	"fmt"
)

// Cell holds one value in gob encoding, which lets releases differ in their fields. Its first word is
// twice the value's length, plus 1 if the value is in the second half of the rest. Stores must not
// overlap.
type Cell[T any] struct{ memory []byte }

// NewCell opens a cell in memory that is zero or was a cell.
func NewCell[T any](memory []byte) *Cell[T] { return &Cell[T]{memory} }

func (c *Cell[T]) half(which uint64) []byte {
	size := uint64(len(c.memory)-wordSize) / 2
	return c.memory[wordSize+which*size:][:size:size]
}

// Store replaces the value. It fails if that is too large.
func (c *Cell[T]) Store(value T) error {
	if c == nil {
		return nil
	}
	other := wordAt(c.memory, 0).Load()&1 ^ 1
	room := c.half(other)
	out := bytes.NewBuffer(room[:0])
	if err := gob.NewEncoder(out).Encode(value); err != nil {
		return err
	}
	if out.Len() > len(room) {
		return fmt.Errorf("the mount's state takes %d bytes, and there is room for %d", out.Len(), len(room))
	}
	wordAt(c.memory, 0).Store(uint64(out.Len())<<1 | other)
	return nil
}

// Load returns the value, which is zero before the first Store.
func (c *Cell[T]) Load() (value T, err error) {
	if c == nil {
		return value, nil
	}
	head := wordAt(c.memory, 0).Load()
	if data := c.half(head & 1); head != 0 {
		err = gob.NewDecoder(bytes.NewReader(data[:min(head>>1, uint64(len(data)))])).Decode(&value)
	}
	if err != nil {
		err = fmt.Errorf("cannot read the mount's state: %w", err)
	}
	return value, err
}
