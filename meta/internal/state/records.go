package state

import (
	"iter"
	"slices"
	"strings"

	"github.com/distrifs/distrifs/proto"
)

// Limits of the record table.
const (
	MaxRecords     = 40_000
	MaxRecordKey   = 255      // bytes
	MaxRecordValue = 64 << 10 // bytes
)

// KeyValue is a record that the state stores without interpreting it.
type KeyValue struct {
	Key   string
	Value []byte
}

func (f codec) keyValue(v *KeyValue) codec { return f.text(&v.Key).bytes(&v.Value) }

// Records is one version of the record table. It is immutable: a change replaces it, so comparing
// pointers detects changes.
type Records struct{ sorted []KeyValue }

// All yields the records in order of keys. The values must not be modified.
func (r *Records) All() iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for _, kv := range r.sorted {
			if !yield(kv.Key, kv.Value) {
				return
			}
		}
	}
}

// Get returns the value of a key, or nil. It must not be modified.
func (r *Records) Get(key string) []byte {
	if i, found := slices.BinarySearchFunc(r.sorted, key, KeyValue.compareKey); found {
		return r.sorted[i].Value
	}
	return nil
}

func (r KeyValue) compareKey(key string) int { return strings.Compare(r.Key, key) }

// Records returns the record table, which is never nil.
func (s *State) Records() *Records { return s.records }

// Records returns the record table, which is never nil.
func (sn *Snapshot) Records() *Records { return sn.records }

func (r KeyValue) valid() bool {
	return r.Key != "" && len(r.Key) <= MaxRecordKey && len(r.Value) <= MaxRecordValue
}

// PutRecords changes the record table atomically, in the order given. An empty value deletes its
// key. It needs feature level 5, and fails with NoSpace beyond MaxRecords.
type PutRecords struct {
	Records []KeyValue
	Reset   bool // first delete every record
}

func (*PutRecords) Op() Op                     { return OpPutRecords }
func (c *PutRecords) Encode(dst []byte) []byte { return encode(c, dst) }

func (c *PutRecords) fields(f codec) codec {
	return listOf(f.flag(&c.Reset), &c.Records, 4+4, codec.keyValue)
}

func (c *PutRecords) apply(s *State) Result {
	var sorted []KeyValue
	if !c.Reset {
		sorted = slices.Clone(s.records.sorted)
	}
	for _, r := range c.Records {
		if !r.valid() {
			return Result{Kind: proto.Invalid}
		}
		r.Value = slices.Clone(r.Value)
		i, found := slices.BinarySearchFunc(sorted, r.Key, KeyValue.compareKey)
		switch remove := len(r.Value) == 0; {
		case found && remove:
			sorted = slices.Delete(sorted, i, i+1)
		case found:
			sorted[i] = r
		case !remove:
			sorted = slices.Insert(sorted, i, r)
		}
	}
	if len(sorted) > MaxRecords {
		return Result{Kind: proto.NoSpace}
	}
	s.records = &Records{sorted}
	return Result{}
}

func (w *checkpointWriter) records(t *tables) {
	w.begin(sectionRecords)
	for _, r := range t.records.sorted {
		w.put = writing(w.put).keyValue(&r).data
		w.next()
	}
}

func (l *loader) loadRecord() {
	r, sorted := loadValue(l, codec.keyValue), l.records.sorted
	inOrder := len(sorted) == 0 || sorted[len(sorted)-1].Key < r.Key
	ok := l.level >= 5 && r.valid() && len(r.Value) > 0 && len(sorted) < MaxRecords
	l.check(ok && inOrder, "a record out of order or range")
	l.records.sorted = append(sorted, r)
}
