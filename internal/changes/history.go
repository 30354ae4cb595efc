package changes

import (
	"encoding/binary"
	"math"

	"github.com/distrifs/distrifs/proto"
)

// Stamp orders the log positions of a cluster, also across restores. 0 means never.
type Stamp uint64

// MaxStamp is the highest stamp that a chunk file can hold.
const MaxStamp = 1<<62 - 1

// StampAt returns the stamp of a log index that follows a restore, or no restore if the epoch is 0.
// The epoch of a restore counts milliseconds, and no log grows by 2^20 records in each, so its stamps
// lie above those of all histories that it gives up.
func StampAt(restore proto.Epoch, index uint64) Stamp { return Stamp(restore.Start()<<20 + index) }

// History bounds the changes of a chunk from above. The zero value knows of none.
type History struct {
	Extended    Stamp // the last write beyond the end of the replica
	Overwritten Stamp // the last change before that end

	// All overwrites after Earlier were at or beyond the offset From. Earlier starts as the time at
	// which the chunk was created, and is never below that.
	Earlier Stamp
	From    uint32
}

// Created returns the history of a new chunk.
func Created(now Stamp) History { return History{Earlier: now} }

// Last returns the highest stamp.
func (h History) Last() Stamp { return max(h.Extended, h.Overwritten, h.Earlier) }

// Extend records a write beyond the end.
func (h *History) Extend(now Stamp) { h.Extended = max(h.Extended, now) }

// Overwrite records a change at an offset before the end. Only one offset is kept, so it forgets
// that of the previous overwrites if they precede the stamp past. Any choice of past is safe.
func (h *History) Overwrite(now Stamp, off uint32, past Stamp) {
	switch {
	case h.Overwritten == 0 || off <= h.From:
		h.From = off
	case h.From == 0 || h.Overwritten < past:
		h.Earlier, h.From = max(h.Earlier, h.Overwritten), off
	}
	h.Overwritten = max(h.Overwritten, now)
}

// Merge returns a history that covers both.
func (h History) Merge(other History) History {
	m := History{Extended: max(h.Extended, other.Extended), Overwritten: max(h.Overwritten, other.Overwritten), Earlier: max(h.Earlier, other.Earlier)}
	if m.Overwritten != 0 {
		m.From = math.MaxUint32
	}
	for _, one := range []History{h, other} {
		if one.Overwritten != 0 && (one.Overwritten > m.Earlier || one.Overwritten == m.Overwritten) {
			m.From = min(m.From, one.From)
		}
	}
	return m
}

// OverwrittenSince returns an offset below which nothing was overwritten from a stamp on, and false
// if that holds for the whole chunk. since is not 0.
func (h History) OverwrittenSince(since Stamp) (from uint32, found bool) {
	switch {
	case h.Overwritten < since:
		return 0, false
	case h.Earlier >= since:
		return 0, true
	}
	return h.From, true
}

// Size is the length of an encoded history: u64 Extended, u64 Overwritten, u64 Earlier and u32 From,
// all little endian.
const Size = 28

// Append encodes the history.
func (h History) Append(dst []byte) []byte {
	for _, stamp := range []Stamp{h.Extended, h.Overwritten, h.Earlier} {
		dst = binary.LittleEndian.AppendUint64(dst, uint64(stamp))
	}
	return binary.LittleEndian.AppendUint32(dst, h.From)
}

// Decode returns the zero value for bytes that are no encoded history, such as an absent field.
func Decode(p []byte) History {
	if len(p) != Size {
		return History{}
	}
	le := binary.LittleEndian
	h := History{Stamp(le.Uint64(p)), Stamp(le.Uint64(p[8:])), Stamp(le.Uint64(p[16:])), le.Uint32(p[24:])}
	if h.Last() > MaxStamp || h.Last() == 0 {
		return History{}
	}
	return h
}
