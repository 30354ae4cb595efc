package cost

import (
	"fmt"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/distrifs/distrifs/chunk"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/meta"
	"github.com/distrifs/distrifs/test/internal/expect"
	"github.com/distrifs/distrifs/test/memcluster"
)

// watchedDisk counts the bytes that are read or read ahead, under its name. Each read takes a seek.
type watchedDisk struct {
	disk.FS
	c    *cluster
	name string
	seek *time.Duration
}

func (d watchedDisk) OpenFile(name string, flag int, perm os.FileMode) (disk.File, error) {
	f, err := d.FS.OpenFile(name, flag, perm)
	if err != nil {
		return nil, err
	}
	return watchedFile{f, d}, nil
}

type watchedFile struct {
	disk.File
	on watchedDisk
}

func (f watchedFile) ReadAt(p []byte, off int64) (int, error) {
	f.on.c.add(f.on.name, len(p))
	time.Sleep(*f.on.seek)
	return f.File.ReadAt(p, off)
}

func (f watchedFile) ReadAhead(n int64) { f.on.c.add(f.on.name, int(n)) }

func TestBytesThatReadsTakeFromEachDisk(t *testing.T) {
	const size, frame, block, randomReads = 8 << 20, 1 << 20, 4096, 40
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{Cluster: memcluster.New(t, 4<<20), t: t, log: disk.NewMem(), spent: counts{}}
		c.StartMaster(meta.Config{Dir: "/master", FS: c.log, Dial: c.dial, ChunkSize: size, Replicas: replicas, BackupEvery: noBackups})
		var seek time.Duration
		for i := range replicas {
			watched := watchedDisk{disk.NewMem(), c, fmt.Sprint("disk ", i), &seek}
			c.StartChunkserver(i, chunk.Config{Dirs: []string{"/disk"}, FS: watched, Dial: c.dial})
		}
		time.Sleep(5 * time.Second)
		content := noise(1, size)
		writeFile(t, c.mount(), "/f", content)
		read := func(count, n int, offset func(k int) int) (bytes []int) {
			f := open(t, c.mount(), "/f", os.O_RDONLY)
			c.take()
			for k := range count {
				wantBytes(t, f, content[offset(k):][:n], offset(k))
			}
			expect.NoError(t, f.Close())
			settle()
			spent := c.take()
			for i := range replicas {
				bytes = append(bytes, spent[fmt.Sprint("disk ", i)])
			}
			slices.Sort(bytes)
			return bytes
		}
		got := read(size/frame, frame, func(k int) int { return k * frame })
		if !slices.Equal(got, []int{0, 0, size}) {
			t.Errorf("a stream takes %v bytes from the disks, want %d from one", got, size)
		}
		c.mu.Lock() // ReadAt takes it first
		seek = 7 * time.Millisecond
		c.mu.Unlock()
		got = read(randomReads, block, func(k int) int { return k%2*size/2 + k*16*block })
		if got[0] == 0 || got[0]+got[1]+got[2] != randomReads*block {
			t.Errorf("random reads take %v bytes from slow disks, want %d from all together", got, randomReads*block)
		}
	})
}
