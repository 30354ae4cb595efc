package cost

import (
	"os"
	"testing"
	"time"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/internal/expect"
)

// ranks is clients that write one file, and what it must contain.
type ranks struct {
	*cluster
	files []*client.File
	want  []byte
}

func (c *cluster) ranks(mounts []*client.Client) *ranks {
	r := &ranks{cluster: c}
	for _, m := range mounts {
		f, err := m.OpenFile(c.t.Context(), "/f", os.O_RDWR|os.O_CREATE, 0o644)
		expect.NoError(c.t, err)
		r.files = append(r.files, f)
	}
	return r
}

func (r *ranks) write(rank, off, n int) {
	r.t.Helper()
	data := noise(rank+off+len(r.want), n)
	write(r.t, r.files[rank], data, off)
	r.want = append(r.want, make([]byte, max(0, off+n-len(r.want)))...)
	copy(r.want[off:], data)
}

// check is G3.
func (r *ranks) check() {
	r.t.Helper()
	for _, f := range r.files {
		wantBytes(r.t, f, r.want, 0)
		if size := f.Attr().Size; size != uint64(len(r.want)) {
			r.t.Errorf("the file has %d bytes, want %d", size, len(r.want))
		}
	}
}

// calls returns the calls to the master, and the recalls, since the last take.
func (c *cluster) calls() (n int) {
	settle()
	spent := c.take()
	for _, key := range []string{"Acquire", "AssignChunk", "Commit", "GetAttr", "GetChunkLocation", recalls} {
		n += spent[key]
	}
	return n
}

func TestCostOfWritingOwnRanges(t *testing.T) {
	testsize.Long(t)
	const warmUp, records = 12, 400
	// at places a rank's record, in units of one record.
	striped := func(ranks, rank, k int) int { return k*ranks + rank }
	for name, test := range map[string]struct {
		ranks, record int
		at            func(ranks, rank, k int) int
	}{
		"blocks":            {2, 4096, striped},
		"unaligned records": {3, 1001, striped},
		"eight ranks":       {8, 100, striped},
		"stripes in pieces": {2, 500, func(ranks, rank, k int) int { return (k/3*ranks+rank)*3 + k%3 }},
		"backwards":         {2, 1000, func(ranks, rank, k int) int { return striped(ranks, rank, records-1-k) }},
		"regions":           {4, 500, func(_, rank, k int) int { return rank*records + k }},
		"random in regions": {2, 500, func(_, rank, k int) int { return rank*records + k*k*k%(records-3) }},
	} {
		run(t, func(t *testing.T, c *cluster) {
			r := c.ranks(c.mounts(test.ranks))
			for _, pass := range []string{"growing", "overwriting"} {
				var began time.Time
				for k := range records {
					if k == warmUp {
						c.calls()
						began = time.Now()
					}
					for rank := range test.ranks {
						r.write(rank, test.at(test.ranks, rank, k)*test.record, test.record)
					}
				}
				waited, calls, writes := time.Since(began), c.calls(), (records-warmUp)*test.ranks
				if t.Logf("%s, %s: %d calls for %d writes, %v", name, pass, calls, writes, waited); calls > writes/20 {
					t.Errorf("%s, %s: %d calls for %d writes", name, pass, calls, writes)
				}
				r.check()
			}
		})
	}
}

// G3: a gap reads as zeros, although the replicas still have what was truncated.
func TestGapsBetweenStripesAreZero(t *testing.T) {
	for _, size := range []int{0, 1000, 4096, chunkSize} {
		run(t, func(t *testing.T, c *cluster) {
			r := c.ranks(c.mounts(2))
			r.write(0, 0, size+100_000)
			expect.NoError(t, r.files[0].Truncate(t.Context(), int64(size)))
			r.want = r.want[:size:size]
			for k := range 200 {
				r.write(k%2, size+k*1000, 700)
			}
			r.check()
		})
	}
}

// G3: range leases survive a restart of the master, and still exclude each other.
func TestStripesAcrossARestart(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		r := c.ranks(c.mounts(2))
		for k := range 60 {
			if k == 30 {
				c.restartMaster()
				c.calls()
			}
			r.write(k%2, k*1000, 1000)
		}
		if calls := c.take()["Acquire"]; calls > 0 {
			t.Errorf("%d leases were acquired again", calls)
		}
		r.write(0, 59*1000, 1000)
		r.write(1, 58*1000, 1000)
		r.check()
	})
}
