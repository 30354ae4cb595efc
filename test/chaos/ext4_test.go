package chaos

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"time"

	"github.com/distrifs/distrifs/test/cluster"
	equal "github.com/distrifs/distrifs/test/internal/replicas"
)

const (
	imageSize   = "16M"
	imageFiles  = 4
	imageBlocks = 128 // of a file
	imageBlock  = 4096
	imageWrites = 20 // while it is mounted
)

// image is an ext4 filesystem in a file. Each step mounts it on a loop device, through each mount in
// turn. Its files are sparse, so they need extent blocks, all versions of which have one CRC-32C.
type image struct {
	dirs       []string
	mountPoint string
	content    *rand.ChaCha8
	files      [imageFiles][]byte
}

func imageMountPoint(local string) string { return filepath.Join(local, "ext4") }

// releaseImage unmounts what a job that has failed may have left.
func releaseImage(local string) {
	ctx, cancel := context.WithTimeout(context.Background(), cluster.StopLimit)
	defer cancel()
	_ = exec.CommandContext(ctx, "umount", "--lazy", imageMountPoint(local)).Run() // usually nothing is mounted
}

func startExt4(local string, dirs []string) (program, error) {
	m := &image{dirs: dirs, mountPoint: imageMountPoint(local), content: rand.NewChaCha8([32]byte{})}
	_, err := output("mkfs.ext4", "-q", "-b", fmt.Sprint(imageBlock), "-O", "metadata_csum", filepath.Join(dirs[0], "image"), imageSize)
	return m, errors.Join(err, os.Mkdir(m.mountPoint, 0o755))
}

func (m *image) step(n int) error {
	return m.use(m.dirs[n%len(m.dirs)], func() error {
		for random, i := rand.New(m.content), 0; i < imageWrites; i++ {
			if err := m.write(random.IntN(imageFiles), random.IntN(imageBlocks)*imageBlock, random.IntN(50) == 0); err != nil {
				return err
			}
			time.Sleep(restMost)
		}
		return nil
	})
}

func (m *image) finish(dir string) error { return m.use(dir, func() error { return nil }) }

func (m *image) path(file int) string { return filepath.Join(m.mountPoint, fmt.Sprint(file)) }

// write syncs one block, and may empty the file first.
func (m *image) write(file, off int, empty bool) error {
	flags := os.O_WRONLY | os.O_CREATE
	if empty {
		flags, m.files[file] = flags|os.O_TRUNC, nil
	}
	m.files[file] = append(m.files[file], make([]byte, max(0, off+imageBlock-len(m.files[file])))...)
	block := m.files[file][off:][:imageBlock]
	m.content.Read(block)
	equal.EqualizeChecksums(block, 0)
	f, err := os.OpenFile(m.path(file), flags, 0o644)
	if err != nil {
		return err
	}
	_, err = f.WriteAt(block, int64(off))
	return errors.Join(err, f.Sync(), f.Close())
}

// use checks the filesystem, mounts it, compares its files, and changes them.
func (m *image) use(dir string, change func() error) error {
	file := filepath.Join(dir, "image")
	if _, err := output("e2fsck", "-f", "-n", file); err != nil {
		return err
	}
	if _, err := output("mount", "-t", "ext4", "-o", "loop", file, m.mountPoint); err != nil {
		return err
	}
	err := m.compare()
	if err == nil {
		err = change()
	}
	_, unmountErr := output("umount", m.mountPoint)
	return errors.Join(err, unmountErr)
}

func (m *image) compare() error {
	for file, want := range m.files {
		got, err := os.ReadFile(m.path(file))
		if err != nil && want != nil {
			return err
		}
		if !bytes.Equal(got, want) {
			return fmt.Errorf("WRONG: the %d bytes of file %d in the image differ from the %d that were written", len(got), file, len(want))
		}
	}
	return nil
}
