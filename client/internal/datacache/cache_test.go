package datacache

import (
	"bytes"
	"math/rand/v2"
	"testing"
)

// The cache returns the file's current bytes or nothing, and stays within its limit.
func TestAgainstAFile(t *testing.T) {
	const size, limit = 6 * cellSize, 4 * cellSize
	random := rand.New(rand.NewPCG(1, 1))
	c, content := New(limit), make([]byte, size)
	f, epoch, hits := c.Open(), Epoch(0), 0
	for step := range 3000 {
		off := random.IntN(size)
		end := min(size, off+1+random.IntN(2*cellSize))
		switch random.IntN(8) {
		case 0:
			old, before := bytes.Clone(content[off:end]), epoch
			for k := off; k < end; k++ {
				content[k] = byte(step + k)
			}
			epoch = f.Invalidate(func(from, to uint64) bool { return from < uint64(end) && uint64(off) < to })
			f.Put(before, old, int64(off), size) // a slow read
		case 1, 2, 3:
			f.Put(epoch, content[off:end], int64(off), size)
		default:
			p := make([]byte, end-off)
			n := f.Read(epoch, p, int64(off))
			if hits += n; !bytes.Equal(p[:n], content[off:off+n]) {
				t.Fatalf("step %d: wrong bytes at %d", step, off)
			}
		}
		if c.Used() > limit {
			t.Fatalf("step %d: %d bytes are in use", step, c.Used())
		}
	}
	f.Close()
	if f.Put(epoch, content, 0, size); hits == 0 || c.Used() != 0 {
		t.Errorf("%d bytes were served; %d are in use after Close", hits, c.Used())
	}
}

func TestUpdateFollowsAGrowingFile(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	content := bytes.Repeat([]byte{1}, cellSize+100)
	f, hits := New(4*cellSize).Open(), 0
	for step := range 3000 {
		size := len(content)
		off := random.IntN(size + 2*blockSize)
		end := off + 1 + random.IntN(2*blockSize)
		if random.IntN(3) == 0 {
			content = append(content, make([]byte, max(0, end-size))...)
			copy(content[off:], bytes.Repeat([]byte{byte(step)}, end-off))
			f.Update(content[off:end], int64(off), int64(size))
		} else if end = min(end, size); off < end {
			p := make([]byte, end-off)
			n := f.Read(0, p, int64(off))
			if hits += n; !bytes.Equal(p[:n], content[off:off+n]) {
				t.Fatalf("step %d: wrong bytes at %d", step, off)
			}
			f.Update(content[off:end], int64(off), int64(size))
		}
	}
	if hits == 0 {
		t.Error("nothing was served")
	}
}
