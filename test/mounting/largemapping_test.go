package mounting

import (
	"bytes"
	"errors"
	"maps"
	"os"
	"slices"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/internal/testsize"
	"github.com/distrifs/distrifs/test/cluster"
)

// largeMapping is the tail of a sparse file on mount a. The head has used up the copies of pages.
type largeMapping struct {
	*scene
	file       *os.File
	tail, want []byte
}

const tailStart, tailPages = 1 << 30, 64

var pageSize = os.Getpagesize()

// inLargeMappings runs each case on a file of its own, and checks that the file ends up as it wants.
func inLargeMappings(s *scene, cases map[string]func(*largeMapping)) {
	const head = 32 << 20
	for i, name := range slices.Sorted(maps.Keys(cases)) {
		s.t.Run(name, func(t *testing.T) {
			own := *s
			own.t = t
			m := &largeMapping{scene: &own, file: own.create(name, ""), want: make([]byte, tailPages*pageSize)}
			m.must(m.file.Truncate(int64(tailStart + len(m.want))))
			if i%2 == 0 { // now that it has whole pages, a descriptor uses the page cache
				m.must(m.file.Close())
				m.file = m.open(m.a, name, unix.O_RDWR)
			}
			memory := m.mapShared(m.file, tailStart+len(m.want))
			for _, part := range [][]byte{memory[:head], memory[tailStart:]} {
				for at := 0; at < len(part); at += pageSize {
					if part[at] != 0 {
						t.Fatalf("byte %d is %d", at, part[at])
					}
				}
			}
			m.tail = memory[tailStart:]
			cases[name](m)
			m.must(m.msync())
			got := make([]byte, len(m.want))
			_, err := m.open(m.b, name, unix.O_RDONLY).ReadAt(got, tailStart)
			m.must(err)
			for at := 0; at < len(got); at += pageSize {
				if !bytes.Equal(got[at:][:pageSize], m.want[at:][:pageSize]) {
					t.Fatalf("page %d has %q, want %q", at/pageSize, got[at:][:8], m.want[at:][:8])
				}
			}
		})
	}
}

func (m *largeMapping) msync() error { return unix.Msync(m.tail, unix.MS_SYNC) }

// store sets one byte in each page but the last.
func (m *largeMapping) store(off int) {
	for at := off; at < len(m.tail)-pageSize; at += pageSize {
		m.tail[at], m.want[at] = 's', 's'
	}
}

// writeTo sets one byte in each page from the first on.
func (m *largeMapping) writeTo(f *os.File, first, off int) error {
	for at := first*pageSize + off; at < len(m.want); at += pageSize {
		if _, err := f.WriteAt([]byte("w"), int64(tailStart+at)); err != nil {
			return err
		}
		m.want[at] = 'w'
	}
	return f.Sync()
}

// writeElsewhere is writeTo through the other mount.
func (m *largeMapping) writeElsewhere(first, off int) error {
	f, err := os.OpenFile(m.b.Path+"/"+m.file.Name(), os.O_WRONLY, 0)
	if err != nil {
		return err
	}
	return errors.Join(m.writeTo(f, first, off), f.Close())
}

// beside runs an event while a call is in progress. The outcome must be the same if the call is late.
func (m *largeMapping) beside(call func() error, event func()) {
	done := make(chan error, 1)
	go func() { done <- call() }()
	time.Sleep(100 * time.Millisecond)
	event()
	m.must(<-done)
}

func (m *largeMapping) pauseChunkservers() (resume func()) {
	for _, server := range m.Chunkservers {
		server.Pause()
	}
	return func() {
		for _, server := range m.Chunkservers {
			server.Resume()
		}
	}
}

func TestCrashAndRestartKeepStoresToLargeMappings(t *testing.T) { // G3
	cluster.NeedsLeases(t)
	inLargeMappings(newScene(t), map[string]func(*largeMapping){
		"several crashes, between writes": func(m *largeMapping) {
			m.must(m.writeTo(m.file, 0, 0))
			m.store(1)
			m.Master.Pause()
			m.a.Crash()
			m.a.Crash()
			m.Master.Resume()
			m.must(m.writeTo(m.file, 0, 2))
			m.store(3)
			m.a.Crash()
		},
		"a crash after a write-back": func(m *largeMapping) {
			m.store(0)
			m.must(unix.SyncFileRange(int(m.file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT))
			m.store(1)
			m.a.Crash()
		},
		"a crash during msync": func(m *largeMapping) {
			m.store(0)
			resume := m.pauseChunkservers()
			m.beside(m.msync, func() { m.a.Crash(); resume() })
		},
		"crashes during a recall for a writer of the same pages": func(m *largeMapping) {
			m.store(0)
			resume := m.pauseChunkservers()
			m.beside(func() error { return m.writeElsewhere(0, 1) }, func() { m.a.Crash(); m.a.Crash(); resume() })
		},
		"a writer of the same pages waits for a dead worker": func(m *largeMapping) {
			m.store(0)
			m.must(unix.Kill(m.a.Worker(), unix.SIGSTOP))
			m.beside(func() error { return m.writeElsewhere(0, 1) }, m.a.Crash)
		},
		"a restart, and a writer of the same pages": func(m *largeMapping) {
			m.store(0)
			m.restart()
			m.store(1)
			m.must(m.writeElsewhere(0, 2))
			m.store(3)
			m.a.Crash()
		},
		"a crash after a hole was punched": func(m *largeMapping) {
			m.store(0)
			m.must(unix.Fallocate(int(m.file.Fd()), unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, tailStart, 1))
			m.must(m.file.Sync())
			m.want[0] = 0
			m.store(1)
			m.a.Crash()
		},
	})
}

func TestExpiryKeepsStoresToLargeMappings(t *testing.T) { // G3
	cluster.NeedsLeases(t)
	testsize.Timers(t)
	expire := func(m *largeMapping, firstChanged int) {
		m.a.Pause()
		defer m.a.Resume()
		m.must(m.writeElsewhere(firstChanged, 7))
	}
	inLargeMappings(newSceneOf(t, cluster.Options{Memory: true, MasterArgs: []string{"--lease-time", "2s"}}), map[string]func(*largeMapping){
		"another page changes, between writes and write-backs": func(m *largeMapping) {
			m.must(m.writeTo(m.file, 0, 0))
			m.store(1)
			m.must(unix.SyncFileRange(int(m.file.Fd()), 0, 0, unix.SYNC_FILE_RANGE_WRITE_AND_WAIT))
			m.store(2)
			expire(m, tailPages-1)
			m.must(m.writeTo(m.file, 0, 3))
			m.store(4)
		},
		"one of the pages changes": func(m *largeMapping) {
			m.store(0)
			expire(m, tailPages-2)
			m.want[(tailPages-2)*pageSize] = 0
			m.fails("msync", m.msync(), unix.EIO)
		},
	})
}
