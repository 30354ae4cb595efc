package datanode

import (
	"log/slog"
	"sync"

	"github.com/distrifs/distrifs/meta/internal/event"
	"github.com/distrifs/distrifs/proto"
	"github.com/distrifs/distrifs/proto/pb"
)

// diskWatch makes events of the changes in the chunkservers' disks. The zero value is ready.
type diskWatch struct {
	mu   sync.Mutex
	last map[proto.NodeID]map[string]event.DiskState // by path
}

func stateOf(d *pb.DiskStatus) event.DiskState {
	switch {
	case d.Failed:
		return event.DiskFailed
	case d.Decommissioned && d.Replicas == 0:
		return event.DiskEmptied
	case d.Decommissioned && d.Sick:
		return event.DiskOverflows
	case d.Decommissioned:
		return event.DiskDraining
	case d.Fault == proto.DiskFull:
		return event.DiskFull
	case d.Fault != "":
		return event.DiskOutOfService
	case d.Sick:
		return event.DiskSlow
	}
	return event.DiskWorks
}

// observe takes the disks of a heartbeat. The first one of a term is news only for a disk that does
// not work.
func (w *diskWatch) observe(log *slog.Logger, node proto.NodeID, disks []*pb.DiskStatus) {
	now := make(map[string]event.DiskState, len(disks))
	for _, d := range disks {
		now[d.Path] = stateOf(d)
	}
	w.mu.Lock()
	if w.last == nil {
		w.last = map[proto.NodeID]map[string]event.DiskState{}
	}
	before, seen := w.last[node]
	w.last[node] = now
	w.mu.Unlock()
	for _, d := range disks {
		was, known := before[d.Path]
		if seen && !known {
			event.DiskAdded(log, node, d.Path)
		}
		if is := now[d.Path]; is != was {
			event.DiskChanged(log, node, d.Path, was, is, d.Fault)
		}
	}
	for path, was := range before {
		if _, still := now[path]; !still {
			event.DiskRemoved(log, node, path, was)
		}
	}
}
