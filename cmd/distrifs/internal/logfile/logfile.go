//go:build linux

package logfile

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"strings"

	"github.com/distrifs/distrifs/cmd/internal/cli"
)

// maxSize is the size in bytes from which a log is rotated: one old part is kept.
const maxSize = 16 << 20

// Open rotates a log if needed, opens it for appending, and returns its size.
func Open(path string) (log *os.File, size int64, err error) {
	if err := Rotate(path); err != nil {
		return nil, 0, err
	}
	_ = os.Chmod(path+".1", 0o600) // it may be missing, or from a release that left it readable
	log, err = cli.OpenLog(path)
	if err != nil {
		return nil, 0, err
	}
	info, err := log.Stat()
	if err != nil {
		log.Close()
		return nil, 0, err
	}
	return log, info.Size(), nil
}

// Rotate moves the text of a log that has reached maxSize to path.1. It copies and truncates
// because the writer keeps its descriptor; a line written in between may be lost.
func Rotate(path string) error {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) || err == nil && info.Size() < maxSize {
		return nil
	}
	if err != nil {
		return err
	}
	old, err := os.Open(path)
	if err != nil {
		return err
	}
	defer old.Close()
	kept, err := os.OpenFile(path+".1", os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(kept, old)
	if err = errors.Join(err, kept.Close()); err != nil {
		return err
	}
	return os.Truncate(path, 0)
}

// Tail returns the last lines of a file after an offset, reading at most 16 KiB.
func Tail(path string, from int64, lines int) []string {
	f, err := os.Open(path)
	if err != nil {
		return nil
	}
	defer f.Close()
	const limit = 16 << 10
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil
	}
	if from > size { // rotated meanwhile
		from = 0
	}
	from = max(from, size-limit)
	text := make([]byte, size-from)
	n, _ := f.ReadAt(text, from)
	all := strings.Split(strings.TrimRight(string(text[:n]), "\n"), "\n")
	if len(all) == 1 && all[0] == "" {
		return nil
	}
	return all[max(0, len(all)-lines):]
}
