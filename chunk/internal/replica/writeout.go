package replica

import "context"

// Linux keeps dirty pages in memory for half a minute, unless there are very many. A client that
// copies a large file and syncs it would wait for the disk to start only then, three times over if
// the replicas share a disk. So write-back of sequential writes is started while more arrive. All
// writes are synced within seconds anyway (backgroundsync.go).

const (
	writeOutStep = 8 << 20 // bytes at a time
	maxWriteOuts = 64      // queued replicas per volume; the others are left to the kernel
)

// dirtyRange is a range of sequential writes. Replica.mu protects it.
type dirtyRange struct {
	from, end int64 // written since write-back was last started
	waiting   bool  // in Volume.writeOuts
}

// wrote records a write, and queues the replica once its sequential range is long. Needs mu for
// writing.
func (r *Replica) wrote(off, end int64) {
	s := &r.sequential
	if off != s.end {
		s.from = off
	}
	s.end = end
	if end-s.from < writeOutStep || s.waiting {
		return
	}
	select {
	case r.volume.writeOuts <- r:
		s.waiting = true
	default:
	}
}

// RunWriteOuts starts write-back of the volume's long sequential ranges until ctx ends.
func (vol *Volume) RunWriteOuts(ctx context.Context) {
	for {
		select {
		case r := <-vol.writeOuts:
			r.writeOut()
		case <-ctx.Done():
			return
		}
	}
}

func (r *Replica) writeOut() {
	r.wlock()
	s := &r.sequential
	from, n := s.from, s.end-s.from
	s.from, s.waiting = s.end, false
	if r.file == nil { // it was closed since, or deleted
		r.wunlock()
		return
	}
	file := r.pin()
	r.wunlock()

	file.WriteOut(from, n)

	r.wlock()
	defer r.wunlock()
	r.unpin()
}
