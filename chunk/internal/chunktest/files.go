package chunktest

import (
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/distrifs/distrifs/chunk/internal/chunkfile"
	"github.com/distrifs/distrifs/internal/chunkdir"
	"github.com/distrifs/distrifs/internal/disk"
)

// ChunkFile returns the path of a chunk in a directory with the layout of 0.4.0, as OpenJoined makes.
func ChunkFile(n int) string {
	return filepath.Join("/data", chunkdir.SubdirName(n), chunkdir.ChunkPrefix+Chunk(n).String())
}

// OnlyChunkFile finds the file of a directory's only chunk.
func OnlyChunkFile(t *testing.T, dir string) (path string) {
	t.Helper()
	Must(t, filepath.WalkDir(dir, func(p string, _ fs.DirEntry, err error) error {
		if strings.HasPrefix(filepath.Base(p), "chunk-") {
			path = p
		}
		return err
	}))
	return path
}

// TempFiles lists the temporary files in a data directory.
func TempFiles(t *testing.T, mem *disk.Mem, folder string) (list []string) {
	t.Helper()
	for b := range 256 {
		dir := filepath.Join(folder, chunkdir.SubdirName(b))
		entries, err := mem.ReadDir(dir)
		Must(t, err)
		for _, e := range entries {
			if strings.Contains(e.Name(), ".") {
				list = append(list, filepath.Join(dir, e.Name()))
			}
		}
	}
	return list
}

func ContentOf(t *testing.T, fsys disk.FS, name string) []byte {
	t.Helper()
	content, err := disk.ReadFile(fsys, name, 4*Capacity)
	Must(t, err)
	return content
}

func PutFile(t *testing.T, mem *disk.Mem, name, text string) {
	t.Helper()
	f, err := mem.OpenFile(name, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o644)
	Must(t, err)
	_, err = f.WriteAt([]byte(text), 0)
	Must(t, err)
}

// Flip inverts the lowest bit of one byte of a file.
func Flip(t testing.TB, fsys disk.FS, name string, off int64) {
	t.Helper()
	f, err := fsys.OpenFile(name, os.O_RDWR, 0)
	Must(t, err)
	defer f.Close()
	var b [1]byte
	_, err = f.ReadAt(b[:], off)
	Must(t, err)
	b[0] ^= 1
	_, err = f.WriteAt(b[:], off)
	Must(t, err)
}

func Truncate(t *testing.T, mem *disk.Mem, size int64) {
	f, err := mem.OpenFile(ChunkFile(1), os.O_RDWR, 0)
	Must(t, err)
	Must(t, f.Truncate(size))
	Must(t, f.Close())
}

func CopyDir(t *testing.T, dir string) string {
	t.Helper()
	to := filepath.Join(t.TempDir(), "copy")
	Must(t, os.CopyFS(to, os.DirFS(dir)))
	return to
}

// Hang blocks all operations on files under prefix until the channel is closed.
func Hang(mem *disk.Mem, prefix string) (goOn chan struct{}) {
	goOn = make(chan struct{})
	mem.SetHook(func(_ disk.Op, name string) error {
		if strings.HasPrefix(name, prefix) {
			<-goOn
		}
		return nil
	})
	return goOn
}

// FooterPage encodes a whole footer page.
func FooterPage(f chunkfile.Footer) []byte {
	page := make([]byte, chunkfile.FooterPageSize)
	f.Encode(page)
	return page
}

func Resum(page []byte) {
	sum := crc32.Checksum(page[:60], chunkfile.Castagnoli)
	page[60], page[61], page[62], page[63] = byte(sum), byte(sum>>8), byte(sum>>16), byte(sum>>24)
}

// FirstBlock returns the first block of a chunk's file, and whether the file has the size of format
// 2.
func FirstBlock(t testing.TB, fsys disk.FS, path string) (block []byte, compact bool) {
	t.Helper()
	file, err := fsys.OpenFile(path, os.O_RDONLY, 0)
	Must(t, err)
	defer file.Close()
	block = make([]byte, chunkfile.BlockSize)
	_, err = file.ReadAt(block, 0)
	Must(t, err)
	size, err := file.Size()
	Must(t, err)
	return block, size == chunkfile.Layout(Capacity).CompactSize(1)
}

func WantCompact(t testing.TB, mem *disk.Mem, n int, want bool) {
	t.Helper()
	if _, got := FirstBlock(t, mem, ChunkFile(n)); got != want {
		t.Fatalf("chunk %d: compact is %v, want %v", n, got, want)
	}
}
