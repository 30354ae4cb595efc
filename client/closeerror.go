package client

import "context"

// closeError is a write error that the close of one of a File's descriptors has reported.
type closeError struct {
	err     error
	process uint64
}

// FlushFor is Flush for a close(2) by one of several processes that share the File. An error is
// also reported to the other processes, and by the next Sync: a forked child that closes its copy
// of the descriptor must not take the error away from the writer (L10).
func (f *File) FlushFor(ctx context.Context, process uint64) error {
	interrupt := f.ino.flush(ctx, false)
	if interrupt == nil {
		interrupt = f.ino.arrive(ctx, false)
	}
	f.ino.mu.Lock()
	defer f.ino.mu.Unlock()
	if err := f.takeError(); err != nil {
		f.closeError = closeError{err, process}
		return err
	}
	if f.closeError.err != nil && f.closeError.process != process {
		return f.closeError.err
	}
	return interrupt
}
