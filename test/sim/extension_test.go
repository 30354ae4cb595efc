package sim

import (
	"bytes"
	"testing"

	"github.com/distrifs/distrifs/client"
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
