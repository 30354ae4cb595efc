package erasure

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"

	"github.com/klauspost/reedsolomon"

	"github.com/distrifs/distrifs/proto"
)

// codecs are shared because each caches the inverted matrix of every loss pattern that it has met.
var codecs [MaxData + 1][MaxParity + 1]atomic.Pointer[reedsolomon.Encoder]

func (l Layout) codec() reedsolomon.Encoder {
	slot := &codecs[l.Data][l.Parity]
	if codec := slot.Load(); codec != nil {
		return *codec
	}
	// Callers already work on several ranges at once.
	codec, err := reedsolomon.New(l.Data, l.Parity, reedsolomon.WithCauchyMatrix(), reedsolomon.WithMaxGoroutines(1))
	if err != nil {
		panic(fmt.Sprintf("erasure: invalid layout %+v: %v", l, err))
	}
	slot.Store(&codec)
	return codec
}

// Window is the same range of all shards in memory. It may reach beyond the end of some of them.
type Window struct {
	layout  Layout
	span    span
	buffers [MaxShards]*[]byte // allocated on first use
}

// span is a range of a shard.
type span struct{ from, to int64 }

func (s span) empty() bool { return s.from >= s.to }

// Window returns a window of undefined content on a range that is not empty and lies within shard
// 0. Release it after use.
func (l Layout) Window(from, to int64) *Window { return &Window{layout: l, span: span{from, to}} }

// Release frees the window's memory.
func (w *Window) Release() {
	for shard, buffer := range w.buffers {
		if buffer != nil {
			putBuffer(buffer)
			w.buffers[shard] = nil
		}
	}
}

// Shard returns the bytes of a shard within the window, without padding.
func (w *Window) Shard(shard int) []byte { return w.bytes(shard, w.span) }

// Part returns the bytes of a part that lies within the window.
func (w *Window) Part(p Part) []byte {
	return w.bytes(p.Shard, span{p.ShardOffset, p.ShardOffset + p.Length})
}

// bytes returns a range of a shard within the window, up to the end of the shard.
func (w *Window) bytes(shard int, s span) []byte {
	if s.to = min(s.to, w.layout.ShardLength(shard)); s.empty() {
		return nil
	}
	return w.memory(shard)[s.from-w.span.from : s.to-w.span.from]
}

func (w *Window) memory(shard int) []byte {
	size := int(w.span.to - w.span.from)
	if w.buffers[shard] == nil {
		w.buffers[shard] = getBuffer(size)
	}
	return (*w.buffers[shard])[:size]
}

// padded returns a shard's memory with zeros after the end of the shard.
func (w *Window) padded(shard int) []byte {
	memory := w.memory(shard)
	clear(memory[len(w.Shard(shard)):])
	return memory
}

// Encode computes the parity shards from the data shards.
func (w *Window) Encode() error {
	shards := make([][]byte, w.layout.Shards())
	for shard := range shards {
		shards[shard] = w.padded(shard)
	}
	return w.layout.codec().Encode(shards)
}

// decode computes the wanted shards into another window on the same range, or into w itself. It
// reads only the sources, none of which is wanted.
func (w *Window) decode(into *Window, sources, wanted []int) error {
	shards, required := make([][]byte, w.layout.Shards()), make([]bool, w.layout.Shards())
	for _, shard := range sources {
		shards[shard] = w.padded(shard)
	}
	for _, shard := range wanted {
		shards[shard], required[shard] = into.memory(shard)[:0], true // filled in place
	}
	return w.layout.codec().ReconstructSome(shards, required)
}

// Verify checks that every parity shard takes part in decoding the data shards correctly.
func (w *Window) Verify() error {
	l := w.layout
	decoded := l.Window(w.span.from, w.span.to)
	defer decoded.Release()
	for first := l.Data; first < l.Shards(); first += l.Data { // once, unless m exceeds k
		lost := min(l.Data, l.Shards()-first)
		if err := w.decode(decoded, slices.Concat(sequence(lost, l.Data), sequence(first, first+lost)), sequence(0, lost)); err != nil {
			return err
		}
		for shard := range lost {
			if !bytes.Equal(decoded.memory(shard), w.padded(shard)) {
				return proto.E(proto.DataCorrupt, "verify shards", "", fmt.Sprintf("bytes %d to %d do not decode correctly", w.span.from, w.span.to))
			}
		}
	}
	return nil
}

func sequence(first, end int) (list []int) {
	for n := first; n < end; n++ {
		list = append(list, n)
	}
	return list
}
