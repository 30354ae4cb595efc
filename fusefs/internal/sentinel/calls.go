package sentinel

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"
)

const (
	pollPause    = 20 * time.Microsecond
	dirtyTimeout = helperTimeout / 2
)

// dirty arms the sentinel through a directory of the mount. pin is from newPin, or -1.
//
// Without the write-back cache, FUSE dirties an inode in one place: generic_file_direct_write does if a
// write ends beyond the size. FUSE has raised the size just before, so it must shrink in between. There
// the writer invalidates its range in ascending order, which makes it wait for a page that is being read.
func dirty(dir, pin int) error {
	fd, err := unix.Openat(dir, dirName+"/"+sentinelName, unix.O_RDWR|unix.O_DIRECT|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the sentinel: %w", err)
	}
	defer unix.Close(fd)
	addPin(pin, fd)
	written := make(chan error, 1)
	go func() {
		_, err := unix.Pwrite(fd, make([]byte, (filePages+1)*page), 0)
		written <- err
	}()
	inOrder, began := true, time.Now()
	until := func(done func() bool) {
		for inOrder && !done() {
			_ = unix.Nanosleep(new(unix.NsecToTimespec(int64(pollPause))), nil) // Go's timers take a millisecond
			inOrder = len(written) == 0 && time.Since(began) < dirtyTimeout
		}
	}
	tell := func(command uint, held int) bool { return unix.IoctlSetInt(fd, command, held) == nil }
	advise := func(index, advice int) { _ = unix.Fadvise(fd, int64(index*page), int64(page), advice) } // a failure shows later
	isRaised := func() bool {
		var st unix.Statx_t
		err = errors.Join(err, unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_DONT_SYNC, unix.STATX_SIZE, &st))
		return st.Size > uint64(filePages*page)
	}

	// The invalidation drops page 0, and waits for page 1.
	until(func() bool { return tell(hasArrived, heldWrite) })
	advise(0, unix.FADV_WILLNEED)
	advise(1, unix.FADV_WILLNEED)
	tell(release, heldWrite)
	until(func() bool {
		advise(0, unix.FADV_WILLNEED)
		return tell(hasArrived, heldPage0)
	})
	if !isRaised() { // Linux 7.3 also invalidates before it raises the size; the next time it waits for page 0
		tell(release, heldPage1)
		until(isRaised)
	}
	until(func() bool { // the empty reply to a READ of the new page lowers the size
		advise(filePages, unix.FADV_DONTNEED)
		advise(filePages, unix.FADV_WILLNEED)
		return !isRaised()
	})
	for held := range heldWrite + 1 {
		tell(release, held)
	}
	if err = errors.Join(err, <-written); err != nil {
		return fmt.Errorf("write to the sentinel: %w", err)
	}
	if !inOrder || !isRaised() { // only the code that dirties the inode can have raised it again
		return errors.New("the write to the sentinel did not wait for its pages")
	}
	return nil
}

// failWriteBack makes the syncfs calls in progress fail, or else the next one.
func failWriteBack(dir int) error {
	fd, err := unix.Openat(dir, dirName+"/"+failingName, unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return fmt.Errorf("open the failing file: %w", err)
	}
	defer unix.Close(fd)
	mapping, err := unix.Mmap(fd, 0, page, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("map the failing file: %w", err)
	}
	defer unix.Munmap(mapping)
	mapping[0]++
	if err := unix.Msync(mapping, unix.MS_SYNC); err != unix.EIO {
		return fmt.Errorf("the write-back of the failing file gave %v", err)
	}
	return nil
}
