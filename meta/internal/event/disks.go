package event

import (
	"log/slog"

	"github.com/distrifs/distrifs/proto"
)

// DiskState is what the master knows of a data directory.
type DiskState uint8

// The states of a disk.
const (
	DiskWorks DiskState = iota
	DiskFull
	DiskOutOfService // it hangs, or an older chunkserver finds it slow
	DiskSlow
	DiskFailed
	DiskDraining
	DiskOverflows // it is draining, and other chunkservers must take the rest
	DiskEmptied
)

// DiskChanged logs that a disk has a new state. fault is the chunkserver's description of it.
func DiskChanged(log *slog.Logger, node proto.NodeID, dir string, was, is DiskState, fault string) {
	log = log.With("node", node, "disk", dir)
	switch is {
	case DiskFailed:
		log.ErrorContext(Says("{disk} on {node} takes no more writes, and its chunks are copied elsewhere"), "disk failed", "reason", fault)
	case DiskOutOfService:
		log.WarnContext(Says("{disk} on {node} gets no new chunks"), "disk is out of service", "reason", fault)
	case DiskSlow:
		log.WarnContext(Says("{disk} on {node} is far slower than the others, and new chunks avoid it"), "disk is slow")
	case DiskFull:
		log.WarnContext(Recurs("{disk} on {node} has no space for new chunks"), "disk is full")
	case DiskOverflows:
		log.WarnContext(Recurs("the other disks of {node} cannot take the rest of {disk}"), "disk drains to other chunkservers")
	case DiskEmptied:
		log.InfoContext(Says("{disk} on {node} holds no chunks, and is safe to remove"), "disk is drained")
	case DiskWorks:
		says := Says
		if was == DiskFull { // a nearly full disk goes back and forth
			says = Recurs
		}
		log.InfoContext(says("{disk} on {node} gets new chunks"), "disk is back in service")
	}
}

// DiskAdded logs that a chunkserver has one more data directory.
func DiskAdded(log *slog.Logger, node proto.NodeID, dir string) {
	log.InfoContext(Says("{node} now has {disk}"), "disk added", "node", node, "disk", dir)
}

// DiskRemoved logs that a chunkserver no longer has a data directory.
func DiskRemoved(log *slog.Logger, node proto.NodeID, dir string, was DiskState) {
	if log = log.With("node", node, "disk", dir); was == DiskEmptied {
		log.InfoContext(Says("{node} has let go of {disk}"), "disk removed")
	} else {
		log.WarnContext(Says("{node} has started without {disk}, which was not drained"), "disk is missing")
	}
}
