//go:build !linux

package disk

import "os"

// Opened wraps a file that was opened by other means. Servers run only on Linux, so other systems
// have no OS and get only what a client needs to read a replica.
func Opened(f *os.File) Reader { return plainFile{f} }

type plainFile struct{ *os.File }

func (plainFile) ReadAhead(int64) {}
