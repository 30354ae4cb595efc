package session

import "testing"

func TestVolumeSetIsBoundedAndKeepsSentLists(t *testing.T) {
	var set VolumeSet
	for id := range uint32(maxVolumes + 1) {
		set.Add(id)
		set.Add(id)
	}
	sent := set.list()
	set.Remove(1)
	if len(sent) != maxVolumes || sent[0] != 1 || set.list()[0] != 2 {
		t.Errorf("before the removal: %v; after it: %v", sent, set.list())
	}
}
