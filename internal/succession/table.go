package succession

import (
	"iter"
	"sync"
	"sync/atomic"
	"unsafe"
)

// Ref names a record of a Table. The zero value is none, and the methods ignore it.
type Ref uint32

// Key is the word of a record that is set last, and is 0 while the record is free.
const Key = 0

const wordSize = 8

// Table is an array of records of 64-bit words, in the machine's byte order. Record 0 holds only the
// highest Ref that was ever used.
type Table struct {
	memory []byte
	size   int // of a record

	mu   sync.Mutex
	free []Ref
}

// NewTable opens a table in memory that is zero or was a table with the same record size.
func NewTable(memory []byte, recordSize int) *Table {
	t := &Table{memory: memory, size: recordSize}
	for r := t.highest(); r > 0; r-- {
		if t.Get(r, Key) == 0 {
			t.free = append(t.free, r)
		}
	}
	return t
}

func wordAt(memory []byte, offset int) *atomic.Uint64 {
	return (*atomic.Uint64)(unsafe.Pointer(unsafe.SliceData(memory[offset : offset+wordSize])))
}

func (t *Table) last() Ref { return Ref(len(t.memory)/t.size - 1) }

func (t *Table) highest() Ref { return Ref(min(wordAt(t.memory, 0).Load(), uint64(t.last()))) }

// Reserve returns a free record with arbitrary contents, or 0 if there is none.
func (t *Table) Reserve() Ref {
	if t == nil {
		return 0
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.free) - 1; n >= 0 {
		r := t.free[n]
		t.free = t.free[:n]
		return r
	}
	if t.highest() == t.last() {
		return 0
	}
	return Ref(wordAt(t.memory, 0).Add(1))
}

// Add stores a record whose key is not 0. It returns 0 if the table is full.
func (t *Table) Add(key uint64, words ...uint64) Ref {
	r := t.Reserve()
	for i, w := range words {
		t.Set(r, i+1, w)
	}
	t.Set(r, Key, key)
	return r
}

// Free removes a record.
func (t *Table) Free(r Ref) {
	if r != 0 {
		t.Set(r, Key, 0)
		t.mu.Lock()
		defer t.mu.Unlock()
		t.free = append(t.free, r)
	}
}

// Clear removes all records.
func (t *Table) Clear() {
	for r := range t.All() {
		t.Free(r)
	}
}

// Crowded reports whether more than half of the records are in use.
func (t *Table) Crowded() bool {
	if t == nil {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.highest()-Ref(len(t.free)) > t.last()/2
}

// Get returns a word of a record.
func (t *Table) Get(r Ref, word int) uint64 {
	if r == 0 {
		return 0
	}
	return wordAt(t.memory, int(r)*t.size+word*wordSize).Load()
}

// Set changes a word of a record.
func (t *Table) Set(r Ref, word int, value uint64) {
	if r != 0 {
		wordAt(t.memory, int(r)*t.size+word*wordSize).Store(value)
	}
}

// Bytes returns a record's memory from a word on.
func (t *Table) Bytes(r Ref, word int) []byte {
	end := int(r+1) * t.size
	return t.memory[int(r)*t.size+word*wordSize : end : end]
}

// Words is Bytes as words.
func (t *Table) Words(r Ref, word int) []uint64 {
	memory := t.Bytes(r, word)
	return unsafe.Slice((*uint64)(unsafe.Pointer(unsafe.SliceData(memory))), len(memory)/wordSize)
}

// All yields the records in use, and their keys.
func (t *Table) All() iter.Seq2[Ref, uint64] {
	return func(yield func(Ref, uint64) bool) {
		for r := Ref(1); t != nil && r <= t.highest(); r++ {
			if key := t.Get(r, Key); key != 0 && !yield(r, key) {
				return
			}
		}
	}
}
