package errpaths

import (
	"regexp"

	"github.com/distrifs/distrifs/proto"
)

// The subjects that the client, the master and the data plane give to errors.
var (
	inodeOrEntry = regexp.MustCompile(`(?s)^(?:inode \d+(?:/.*)?|".*" in inode \d+)`)
	chunk        = regexp.MustCompile(`^chunk [0-9a-f]{8}`)
)

// Name returns the error of a call on path, with path in place of an inode or before a chunk. It
// leaves all else alone, such as io.EOF and a bare Kind, and does nothing for an empty path.
func Name(path string, err error) error {
	if err == nil {
		return nil
	}
	return rename(path, err)
}

// rename is apart so that Name is inlined.
func rename(path string, err error) error {
	e, ok := err.(*proto.Error)
	if !ok || path == "" {
		return err
	}
	named := *e // other handles of the inode may get the same error
	if number := inodeOrEntry.FindString(e.Subject); number != "" {
		named.Subject = path + e.Subject[len(number):]
	} else if chunk.MatchString(e.Subject) {
		named.Subject = path + " " + e.Subject
	} else {
		return err
	}
	return &named
}
