package chunk

import (
	"time"

	"github.com/distrifs/distrifs/internal/disk"
)

// A shortage of descriptors, memory or space fails the request that meets it and nothing else: no
// replica becomes corrupt or lost, and no disk leaves service. The exception is a failed sync of a
// file, after which its contents are unknown whatever the errno (L9).

// shortageRetry is the pause of work that has to outlast a shortage.
const shortageRetry = 100 * time.Millisecond

func isShortage(err error) bool { return disk.IsExhausted(err) || disk.IsFull(err) }

// withDescriptor runs a call that needs a descriptor, closing idle replicas if none is free.
func (f *folder) withDescriptor(call func() error) error {
	err := call()
	if disk.IsExhausted(err) && f.cache.shrink() {
		return call()
	}
	return err
}

func (f *folder) openFile(path string, flags int) (file disk.File, err error) {
	err = f.withDescriptor(func() error {
		file, err = f.fs.OpenFile(path, flags, disk.PrivateFile)
		return err
	})
	return file, err
}

// loseUnlessShortage gives the replica up if err is evidence against it. Needs mu.
func (r *replica) loseUnlessShortage(err error) error {
	if isShortage(err) {
		return err
	}
	return r.lose(err)
}
