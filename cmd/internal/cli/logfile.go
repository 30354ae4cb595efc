package cli

import (
	"errors"
	"os"
)

// OpenLog opens a log for appending. Logs name users' files, so a new one gets mode 600, and so does
// an existing one of this user that everybody may read.
func OpenLog(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil && info.Mode().IsRegular() && info.Mode()&0o004 != 0 {
		if err = f.Chmod(0o600); errors.Is(err, os.ErrPermission) { // its owner has chosen that mode
			err = nil
		}
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}
