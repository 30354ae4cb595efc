package chaos

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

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

func startExt4(_ string, dirs []string) (program, error) {
	m := &image{dirs: dirs, content: rand.NewChaCha8([32]byte{})}
	_, err := output("mkfs.ext4", "-q", "-b", fmt.Sprint(imageBlock), "-O", "metadata_csum", filepath.Join(dirs[0], "image"), imageSize)
	return m, err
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
	root, err := mountDetached(file)
	if err != nil {
		return err
	}
	m.mountPoint = fmt.Sprint("/proc/self/fd/", root)
	if err = m.compare(); err == nil {
		err = change()
	}
	return errors.Join(err, unix.Close(root))
}

// mountDetached mounts an image until the descriptor is closed. An ordinary mount would be copied into
// each mount namespace that another test creates meanwhile, and would stay mounted there.
func mountDetached(file string) (root int, err error) {
	device, err := output("losetup", "--find", "--show", file)
	if err != nil {
		return 0, err
	}
	defer func() { // takes effect at the unmount
		_, detachErr := output("losetup", "--detach", device)
		err = errors.Join(err, detachErr)
	}()
	fs, err := unix.Fsopen("ext4", unix.FSOPEN_CLOEXEC)
	if err != nil {
		return 0, err
	}
	defer unix.Close(fs)
	if err := errors.Join(unix.FsconfigSetString(fs, "source", device), unix.FsconfigCreate(fs)); err != nil {
		return 0, fmt.Errorf("mount %s: %w", file, err)
	}
	return unix.Fsmount(fs, unix.FSMOUNT_CLOEXEC, 0)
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
