package chunk

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/distrifs/distrifs/internal/disk"
)

// A copy taken of a running chunkserver's directory has the current incarnation but lacks later
// writes. The file "origin" exposes it. It exists from a start to the next clean stop and holds one
// line, "distrifs origin 1 " and its own disk.Birth in decimal, which is wrong in any copy of it.
// The line is compared, never parsed; an absent or empty file proves nothing.
const (
	originName  = "origin"
	originLimit = 256 // bytes
)

func (f *folder) originPath() string { return filepath.Join(f.path, originName) }

func (f *folder) originLine() ([]byte, error) {
	birth, err := disk.Birth(f.fs, f.originPath())
	return fmt.Appendf(nil, "distrifs origin 1 %d\n", birth), err
}

// copiedWhileRunning reports whether the directory is a copy of one that was not stopped cleanly.
func (f *folder) copiedWhileRunning() (bool, error) {
	text, err := disk.ReadFile(f.fs, f.originPath(), originLimit)
	switch {
	case f.sb.Clean || errors.Is(err, fs.ErrNotExist):
		return false, nil
	case errors.Is(err, syscall.EFBIG):
		return true, nil
	case err != nil || isZero(text): // a crash can leave zeros
		return false, err
	}
	want, err := f.originLine()
	return !bytes.HasPrefix(want, text), err // or a part of the line
}

func (f *folder) writeOrigin() error {
	file, err := f.openFile(f.originPath(), os.O_RDWR|os.O_CREATE|os.O_TRUNC)
	if err != nil {
		return err
	}
	line, err := f.originLine()
	if err == nil {
		_, err = file.WriteAt(line, 0)
	}
	return errors.Join(err, file.Close())
}
