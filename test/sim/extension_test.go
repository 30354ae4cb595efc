package sim

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"testing"

	"github.com/distrifs/distrifs/client"
	"github.com/distrifs/distrifs/proto"
)

// The growth of a file is queued, and costs no sync of its chunk.
func TestGrowthAndAPowerCut(t *testing.T) {
	const synced, written, grown = 1000, 5000, 20000
	for how, grow := range map[string]func(*scene, *client.File){
		"truncate": func(s *scene, f *client.File) { s.must(f.Truncate(s.Context(), grown)) },
		"allocate": func(s *scene, f *client.File) { s.must(f.Allocate(s.Context(), 0, grown, false)) },
	} {
		for _, then := range []string{"unsynced", "synced", "shortened"} {
			t.Run(how+" "+then, func(t *testing.T) {
				stage(t, func(s *scene) {
					m := s.mount()
					f := s.create(m, "f", 'x', synced)
					s.must(f.Sync(s.Context()))
					s.write(f, 'x', written-synced, synced)
					end := written
					if then == "shortened" {
						end = synced
						s.must(f.Sync(s.Context()))
						s.must(f.Truncate(s.Context(), synced))
					}
					if grow(s, f); then == "synced" {
						s.must(f.SyncData(s.Context()))
					}
					s.must(m.client.SyncDir(s.Context(), m.client.Root()))
					after := s.cutSite(false)
					got, err := after.client.OS(s.Context()).ReadFile("f")
					s.must(err)
					want := append(bytes.Repeat([]byte{'x'}, end), make([]byte, grown-end)...)
					if !bytes.HasPrefix(want, got) || len(got) < synced || then == "synced" && len(got) != grown {
						s.Errorf("the file has %d bytes, of which %d are data", len(got), bytes.Count(got, []byte{'x'}))
					}
					s.must(s.c.healed(after, true))
				})
			})
		}
	}
}

// durableChunkFiles counts those that outlast each of many power cuts.
func (s *scene) durableChunkFiles() (count int) {
	for _, m := range s.c.chunks {
		least := math.MaxInt
		for seed := range uint64(16) {
			least = min(least, len(chunkFiles(m.copyDisk(seed), "/disk")))
		}
		count += least
	}
	return count
}

// The replicas that a reservation creates are not synced, so a power cut may take them.
func TestReservationAndAPowerCut(t *testing.T) {
	const step = 5 * proto.BlockSize
	for name, sync := range map[string]func(s *scene, m *mount, f *client.File) error{
		"unsynced":   nil,
		"fsync":      func(s *scene, _ *mount, f *client.File) error { return f.Sync(s.Context()) },
		"syncfs":     func(s *scene, m *mount, f *client.File) error { return cmp.Or(f.Close(), m.client.Sync(s.Context())) },
		"other host": func(s *scene, _ *mount, f *client.File) error { return s.open(s.mount(), f.Inode()).Sync(s.Context()) },
	} {
		for _, keepSize := range []bool{false, true} {
			t.Run(fmt.Sprint(name, " ", keepSize), func(t *testing.T) {
				stage(t, func(s *scene) {
					m := s.mount()
					dir := s.ownDirectory(m)
					f := s.newFile(m, dir, "f")
					s.must(cmp.Or(f.Allocate(s.Context(), 0, step, keepSize), f.Allocate(s.Context(), step, step, keepSize)))
					if sync != nil {
						s.must(sync(s, m, f))
					}
					s.must(m.client.SyncDir(s.Context(), dir))
					if n := s.durableChunkFiles(); (n == replicas) != (sync != nil) {
						s.Errorf("%d replicas are durable", n)
					}
					after := s.cutSite(sync == nil)
					s.must(s.c.healed(after, false))
					got, err := after.client.OS(s.Context()).ReadFile("/dir/f")
					s.must(err)
					if want := map[bool]int{false: 2 * step}[keepSize]; !bytes.Equal(got, make([]byte, want)) {
						s.Errorf("the file has %d bytes, want %d zeros", len(got), want)
					}
					f = s.open(after, f.Inode())
					s.write(f, 'x', 100, 0)
					s.must(f.Sync(s.Context()))
				})
			})
		}
	}
}
