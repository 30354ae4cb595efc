package coherence

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mapped"
)

type sharedFile struct {
	File
	size    int
	inPlace bool
}

func (f sharedFile) Attr() client.Attr    { return client.Attr{Size: uint64(f.size)} }
func (f sharedFile) WrittenInPlace() bool { return f.inPlace }

func TestWhichSharedFilesAreCached(t *testing.T) {
	large := mapped.MaxFileBytes + kernelPage
	for _, c := range []struct {
		file         sharedFile
		access       uint32
		option, want bool
	}{
		{sharedFile{nil, kernelPage, true}, unix.O_RDWR, true, true},
		{sharedFile{nil, kernelPage, true}, unix.O_RDWR, false, false},
		{sharedFile{nil, kernelPage, false}, unix.O_RDONLY, true, false},
		{sharedFile{nil, kernelPage + 1, true}, unix.O_RDONLY, true, false},
		{sharedFile{nil, 0, true}, unix.O_RDONLY, true, false},
		{sharedFile{nil, large, true}, unix.O_RDONLY, true, true},
		{sharedFile{nil, large, true}, unix.O_RDWR, true, false},
	} {
		if got := (&Tracker{cacheInPlace: c.option}).cachesShared(c.file, c.access); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
