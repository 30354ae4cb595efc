package registry

import (
	"slices"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

// latency caches what disks typically take, because every heartbeat is answered with it.
type latency struct {
	write, read uint64 // microseconds; 0: not known
	taken       time.Time
}

const latencyFor = 3 * time.Second

// TypicalLatencies returns the medians over the disks of all live chunkservers, in microseconds, of
// a small write with its sync and of a read. Of two it is the lower one. 0: no disk has reported it.
func (r *Registry) TypicalLatencies() (write, read uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.opts.Now(); r.latency.taken.IsZero() || now.Sub(r.latency.taken) >= latencyFor {
		r.latency = latency{r.median((*pb.DiskStatus).GetLatencyUs), r.median((*pb.DiskStatus).GetReadLatencyUs), now}
	}
	return r.latency.write, r.latency.read
}

// median needs mu.
func (r *Registry) median(of func(*pb.DiskStatus) uint64) uint64 {
	var all []uint64
	for _, n := range r.ordered {
		for _, d := range n.disks {
			if n.alive && of(d) != 0 {
				all = append(all, of(d))
			}
		}
	}
	if len(all) == 0 {
		return 0
	}
	slices.Sort(all)
	return all[(len(all)-1)/2]
}
