package diskcache

import (
	"errors"
	"time"
)

// The cache leaves a share of its filesystem's space and inodes to others, up to these amounts.
const (
	reserveShare    = 20
	maxReserveBytes = 4 << 30
	maxReserveFiles = 1 << 18

	reservePoll = time.Second
)

var errFull = errors.New("the cache disk is full")

// amount is of both resources of a filesystem.
type amount struct{ bytes, files int64 }

func (a amount) positive() bool { return a.bytes > 0 || a.files > 0 }

// shortage returns what the reserve would lack after a write, and errFull if that is over half of it.
func (w *writer) shortage(write amount) (lack amount, err error) {
	total, free, err := w.cfg.FS.Usage(w.root)
	if err != nil {
		return amount{}, err
	}
	inodes, freeInodes := inodesOf(w.cfg.FS, w.root)
	reserve := amount{int64(min(total/reserveShare, maxReserveBytes)), int64(min(inodes/reserveShare, maxReserveFiles))}
	missing := func(want int64, free uint64) int64 { return want - int64(min(free, uint64(want))) }
	lack.bytes = missing(reserve.bytes+write.bytes, free)
	if inodes > 0 {
		lack.files = missing(reserve.files+write.files, freeInodes)
	}
	if lack.bytes > reserve.bytes/2 || lack.files > reserve.files/2 {
		err = errFull
	}
	return lack, err
}

// keepReserve precedes a write. Some filesystems free space late, so evicting all that lacks for
// each write would empty the cache.
func (w *writer) keepReserve(write amount) error {
	lack, err := w.shortage(write)
	if lack.bytes > 0 {
		w.shrink(amount{bytes: 2 * write.bytes})
	}
	if lack.files > 0 {
		w.shrink(amount{files: 2 * write.files})
	}
	return err
}

// giveWay restores the reserve that other programs have used. It takes the directory over if its
// writer has left.
func (w *writer) giveWay() {
	if !w.private && w.attach() != nil {
		return
	}
	lack, _ := w.shortage(amount{}) // the next write reports a failure
	if lack.positive() && w.attach() == nil {
		w.shrink(lack)
	}
}

// shrink frees about so much.
func (w *writer) shrink(by amount) {
	w.mu.Lock()
	victims := w.evict(amount{w.index.used - by.bytes, int64(w.index.len()) - by.files}, place{}, false)
	w.mu.Unlock()
	w.remove(victims...)
}
