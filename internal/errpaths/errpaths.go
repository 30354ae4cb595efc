package errpaths

import "github.com/distrifs/distrifs/proto"

// Name returns the error of a call on path, with path in place of an inode or before a chunk. It
// leaves all else alone, such as io.EOF and a bare Kind, and does nothing for an empty path.
func Name(path string, err error) error {
	e, ok := err.(*proto.Error)
	if !ok || path == "" || e.Ref.Inode == 0 && e.Ref.Chunk == 0 {
		return err
	}
	named := *e // other handles of the inode may get the same error
	named.Subject, named.Ref = e.Ref.At(path), proto.Ref{}
	return &named
}
