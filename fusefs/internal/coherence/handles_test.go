package coherence

import (
	"testing"

	"golang.org/x/sys/unix"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/fusefs/internal/mapped"
)

type sharedFile struct {
	File
	size   int
	shared bool
}

func (f sharedFile) Attr() client.Attr { return client.Attr{Size: uint64(f.size)} }
func (f sharedFile) WriteShared() bool { return f.shared }

func TestWhichFilesAreCached(t *testing.T) {
	large := mapped.MaxFileBytes + kernelPage
	for _, c := range []struct {
		file   sharedFile
		access uint32
		want   bool
	}{
		{sharedFile{size: 1}, unix.O_RDONLY, true},
		{sharedFile{size: 1}, unix.O_RDWR, false},
		{sharedFile{size: 0}, unix.O_RDWR, false},
		{sharedFile{size: large}, unix.O_RDWR, true},
		{sharedFile{size: kernelPage}, unix.O_WRONLY, false},
		{sharedFile{nil, kernelPage, true}, unix.O_RDWR, true},
		{sharedFile{nil, kernelPage + 1, true}, unix.O_RDONLY, false},
		{sharedFile{nil, 0, true}, unix.O_RDONLY, false},
		{sharedFile{nil, large, true}, unix.O_RDONLY, true},
		{sharedFile{nil, large, true}, unix.O_RDWR, false},
	} {
		if got := (&Tracker{directWrites: true}).caches(2, c.file, c.access); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}
