package health

import (
	"github.com/distrifs/distrifs/meta/registry"
	"github.com/distrifs/distrifs/proto"
)

// Stranded reports whether the chunk can continue only from replicas on failed disks, and returns
// the best one that can be read. Such a disk cannot adopt a version, so no resync helps.
func (h Chain) Stranded() (source registry.Member, ok bool) {
	resort := h.lastResort()
	var readable []registry.Member
	for i, m := range h.Members {
		switch {
		case h.Status[i] != Good && h.Status[i] != Lagging && i != resort:
		case !m.Connected || m.Unreachable > 0 || m.Holds.Offline():
		case !m.Holds.Failing:
			return source, false
		default:
			readable = append(readable, m)
		}
	}
	if len(readable) == 0 {
		return source, false
	}
	best, _ := Choose(h.Chunk.Version, readable, func(registry.Member) bool { return true })
	return readable[max(best, 0)], true
}

// planRescue plans the copies of a stranded chunk. It waits for no absent member, because the failed
// disk may not last.
func (h Chain) planRescue(source proto.NodeID, replicas int) RepairPlan {
	p := RepairPlan{Sources: []proto.NodeID{source}, Rescue: true}
	for i, m := range h.Members {
		switch {
		case h.Status[i] != Lost || m.Node == source:
			p.Keep = append(p.Keep, m.Node)
		case m.Connected && m.Known && len(p.Refill) < replicas:
			p.Refill = append(p.Refill, m.Node)
		}
	}
	p.Add = replicas - len(p.Refill)
	return p
}
