package wal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// truncate durably discards the records after last. A crash leaves a prefix of the log that
// includes last, and no discarded record can reappear behind later ones.
func (l *segmentLog) truncate(last uint64) error {
	if err := l.awaitAhead(); err != nil && !errors.As(err, new(noRoom)) {
		return err
	}
	first := l.newestSegment()
	for ; first > last+1; first = l.newestSegment() {
		if err := errors.Join(l.fsys.Remove(filepath.Join(l.dir, segmentName(first))), l.fsys.SyncDir(l.dir)); err != nil {
			return err
		}
		l.mu.Lock()
		l.segments = l.segments[:len(l.segments)-1]
		l.mu.Unlock()
	}
	if err := l.reopen(first); err != nil {
		return err
	}
	size, err := l.file.Size()
	if err != nil {
		return err
	}
	end, kept := int64(segmentHeader), first-1
	if _, err := scanSegment(l.file, size, first, 0, func(r Record) error {
		if r.Index <= last {
			end, kept = end+recordHeader+int64(len(r.Data)), r.Index
		}
		return nil
	}); err != nil {
		return err
	}
	if kept != last {
		return fmt.Errorf("record %d has become unreadable", kept+1)
	}
	if err := l.file.Truncate(end); err != nil {
		return err
	}
	l.end, l.prepared, l.last = end, end, last
	return l.file.Sync()
}

// restart continues in the empty segment that replaceLog has made after a checkpoint.
func (l *segmentLog) restart(checkpoint uint64) error {
	l.mu.Lock()
	l.segments = []uint64{checkpoint + 1}
	l.mu.Unlock()
	l.end, l.prepared, l.last = segmentHeader, segmentHeader, checkpoint
	return l.reopen(checkpoint + 1)
}

func (l *segmentLog) newestSegment() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.segments[len(l.segments)-1]
}

func (l *segmentLog) reopen(first uint64) error {
	path := filepath.Join(l.dir, segmentName(first))
	f, err := l.fsys.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		return err
	}
	old := l.file
	l.file, l.path = f, path
	return old.Close()
}
