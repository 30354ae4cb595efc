package registry

import (
	"slices"
	"strings"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// latencies caches what disks typically take, because every heartbeat is answered with it.
type latencies struct {
	all      typical
	byLabels map[string]typical
	taken    time.Time
}

// typical holds medians in microseconds. 0: not known.
type typical struct{ write, read uint64 }

const latencyFor = 3 * time.Second

// TypicalLatencies returns what a chunkserver's disks are compared with: the medians, in
// microseconds, of a small write with its sync and of a read. Of two it is the lower one. 0: no disk
// has reported it.
//
// Labels tell kinds of disks apart, so the medians cover the live chunkservers with the same labels.
// A disk that is the only one of its kind is compared with all.
func (r *Registry) TypicalLatencies(id proto.NodeID) (write, read uint64) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if now := r.opts.Now(); r.latency.taken.IsZero() || now.Sub(r.latency.taken) >= latencyFor {
		r.latency = r.measureLatencies(now)
	}
	if n := r.nodes[id]; n != nil {
		if t, ok := r.latency.byLabels[n.labelKey()]; ok {
			return t.write, t.read
		}
	}
	return r.latency.all.write, r.latency.all.read
}

func (n *node) labelKey() string { return strings.Join(n.site.Labels, ",") }

// measureLatencies needs mu.
func (r *Registry) measureLatencies(now time.Time) latencies {
	var all []typical
	groups := map[string][]typical{}
	for _, n := range r.ordered {
		key := n.labelKey()
		for _, d := range n.disks {
			if n.alive && !d.Failed {
				disk := typical{d.LatencyUs, d.ReadLatencyUs}
				all, groups[key] = append(all, disk), append(groups[key], disk)
			}
		}
	}
	l := latencies{medians(all), map[string]typical{}, now}
	for key, disks := range groups {
		if len(disks) > 1 {
			l.byLabels[key] = medians(disks)
		}
	}
	return l
}

func medians(disks []typical) typical {
	writes, reads := make([]uint64, len(disks)), make([]uint64, len(disks))
	for i, d := range disks {
		writes[i], reads[i] = d.write, d.read
	}
	return typical{medianOfKnown(writes), medianOfKnown(reads)}
}

func medianOfKnown(values []uint64) uint64 {
	if values = slices.DeleteFunc(values, func(v uint64) bool { return v == 0 }); len(values) == 0 {
		return 0
	}
	slices.Sort(values)
	return values[(len(values)-1)/2]
}
