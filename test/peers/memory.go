package main

import (
	"errors"
	"fmt"

	"golang.org/x/sys/unix"
)

// touchMemory faults in this many bytes, or most of the free memory, and frees them. A virtual
// machine may have returned free pages to its host, and their first use then takes up to ten times
// as long. That would penalize the fastest filesystem most.
func touchMemory(bytes int) error {
	var info unix.Sysinfo_t
	if err := unix.Sysinfo(&info); err != nil {
		return fmt.Errorf("read the free memory: %w", err)
	}
	bytes = min(bytes, int(info.Freeram*uint64(info.Unit)/4*3))
	memory, err := unix.Mmap(-1, 0, bytes, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_PRIVATE|unix.MAP_ANONYMOUS)
	if err != nil {
		return fmt.Errorf("map %d bytes: %w", bytes, err)
	}
	_ = unix.Madvise(memory, unix.MADV_HUGEPAGE) // only makes it faster
	if err := unix.Madvise(memory, unix.MADV_POPULATE_WRITE); err != nil {
		return errors.Join(fmt.Errorf("touch %d bytes: %w", bytes, err), unix.Munmap(memory))
	}
	return unix.Munmap(memory)
}
