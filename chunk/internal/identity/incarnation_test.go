package identity_test

import (
	"testing"

	. "github.com/distrifs/distrifs/chunk/internal/chunktest"
	"github.com/distrifs/distrifs/chunk/internal/store"
	"github.com/distrifs/distrifs/internal/disk"
	"github.com/distrifs/distrifs/internal/superblock"
	"github.com/distrifs/distrifs/proto"
)

func TestIncarnationGrowsAndNewFoldersJoin(t *testing.T) {
	mem := disk.NewMem()
	for i := range uint64(4) {
		s := OpenJoined(t, DirOptions(mem, "/a"))
		if proto.Incarnation(s.Identity().Incarnation()).Start() != i+1 {
			t.Errorf("start %d is incarnation %d", i+1, s.Identity().Incarnation())
		}
		if i%2 == 0 {
			Abandon(s)
		} else {
			Must(t, s.Close())
		}
	}
	s, err := store.Open(DirOptions(mem, "/new", "/a"))
	Must(t, err)
	for _, vol := range s.Volumes() {
		if vol.Superblock().Incarnation != s.Identity().Incarnation() || proto.Incarnation(s.Identity().Incarnation()).Start() != 5 || vol.Superblock().Node != 1 || vol.Superblock().Cluster != superblock.ClusterText(Cluster) || vol.Superblock().Instance != s.Identity().Instance() {
			t.Errorf("%s has %+v", vol.Path(), vol.Superblock())
		}
	}
	Must(t, s.Close())
}
