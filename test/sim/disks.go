package sim

import (
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/distrifs/distrifs/internal/disk"
)

// flipBit flips a bit of a replica on a disk, if there is one.
func (m *machine) flipBit(random *rand.Rand) (file string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	files := append(chunkFiles(m.disk, "/disk"), chunkFiles(m.disk, secondDisk)...)
	if len(files) == 0 {
		return ""
	}
	file = files[random.IntN(len(files))]
	f, err := m.disk.OpenFile(file, os.O_RDWR, 0)
	if err != nil {
		return ""
	}
	defer f.Close()
	b := make([]byte, 1)
	off := random.Int64N(16 << 10)
	if n, _ := f.ReadAt(b, off); n == 0 {
		return ""
	}
	b[0] ^= 1 << random.IntN(8)
	if _, err := f.WriteAt(b, off); err != nil {
		return ""
	}
	return path.Base(file)
}

// chunkFiles are the files of chunks in a folder, in order.
func chunkFiles(fs *disk.Mem, folder string) (files []string) {
	entries, err := fs.ReadDir(folder)
	if err != nil {
		return nil
	}
	for _, e := range entries {
		switch name := path.Join(folder, e.Name()); {
		case e.IsDir() && len(e.Name()) == 2:
			files = append(files, chunkFiles(fs, name)...)
		case strings.HasPrefix(e.Name(), "chunk-"):
			files = append(files, name)
		}
	}
	slices.Sort(files)
	return files
}

// sicken has calls on chunks fail on a disk, until the function that it returns is called.
func (m *machine) sicken(random *rand.Rand) (f disk.Fault, cure func()) {
	f = disk.Fault{
		Op:   []disk.Op{disk.OpWrite, disk.OpSync, disk.OpRead, disk.OpOpen, disk.OpSyncAll}[random.IntN(5)],
		Path: "chunk-*", Err: syscall.EIO, Partial: random.IntN(2) == 0,
	}
	if f.Op == disk.OpSyncAll {
		f.Path = "lock"
	}
	if f.Op == disk.OpWrite && random.IntN(2) == 0 {
		f.Err = syscall.ENOSPC
	}
	return f, m.inject(f)
}

func (m *machine) fillDisk() {
	m.mu.Lock()
	defer m.mu.Unlock()
	total, free, _ := m.disk.Usage("/") // fails only by injection
	m.disk.SetCapacity(max(1, total-free))
}

func (m *machine) freeDisk() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.disk.SetCapacity(0)
}

// hangDisk blocks every change to the disk until cure is called.
func (m *machine) hangDisk() (cure func()) { return m.hangFiles("") }

// hangFiles is hangDisk for the files whose names have a prefix.
func (m *machine) hangFiles(prefix string) (cure func()) {
	cured := make(chan struct{})
	remove := m.limits.beforeChanges(func(p *process, name string) {
		if !strings.HasPrefix(name, prefix) {
			return
		}
		select {
		case <-cured:
		case <-p.killed:
		}
	})
	return func() { remove(); close(cured) }
}

func (m *machine) inject(f disk.Fault) (cure func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.disk.Inject(f)
}

// remount is kill, after which the disk loses its page cache as in a power loss. The boot stays.
func (m *machine) remount(seed uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.downs++
	m.end()
	m.disk = m.disk.CrashClone(seed)
}

// wipeDisk replaces the disk of a machine that is down.
func (m *machine) wipeDisk() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.disk = disk.NewMem()
}
