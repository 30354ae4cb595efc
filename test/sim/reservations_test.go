package sim

import (
	"testing"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func TestFallocateWaitsForChunkserversAsAWriteDoes(t *testing.T) {
	stage(t, func(s *scene) {
		f := s.newFile(s.mount(), proto.RootInode, "f")
		for _, m := range s.c.chunks[1:] {
			m.kill()
		}
		time.Sleep(time.Second)
		done := make(chan error)
		go func() { done <- f.Allocate(s.Context(), chunkSize, proto.BlockSize, false) }()
		time.Sleep(2 * time.Second)
		for _, m := range s.c.chunks[1:] {
			m.start()
		}
		s.must(<-done)
	})
}
