package wire

import (
	"fmt"

	"github.com/distrifs/distrifs/proto"
)

// FileError is a Busy error about a file that is known only by its inode. A caller that can find
// the path passes it to Naming.
type FileError struct {
	Inode  proto.InodeID
	format string
}

// BusyWith returns a FileError. format has one %s, which stands for the file.
func BusyWith(ino proto.InodeID, format string) error { return &FileError{ino, format} }

// Naming returns the error with another name for the file.
func (e *FileError) Naming(file string) error {
	return proto.E(proto.Busy, "", "", fmt.Sprintf(e.format, file))
}

func (e *FileError) Unwrap() error { return e.Naming(InodeName(e.Inode)) }
func (e *FileError) Error() string { return e.Unwrap().Error() }
