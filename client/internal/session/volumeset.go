package session

import (
	"slices"
	"sync"
)

// maxVolumes is how many volume locks a master accepts, in a request and in the whole cluster.
const maxVolumes = 256

// VolumeSet is a set of volume ids that is safe for concurrent use. The zero value is empty.
type VolumeSet struct {
	mu  sync.Mutex // a leaf
	ids []uint32   // replaced by each change, because requests share it
}

// Add inserts a volume, unless the set has it. A full set drops its oldest.
func (v *VolumeSet) Add(id uint32) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !slices.Contains(v.ids, id) {
		v.ids = append(slices.Clip(v.ids), id)
		v.ids = v.ids[max(0, len(v.ids)-maxVolumes):]
	}
}

// Remove deletes a volume, if the set has it.
func (v *VolumeSet) Remove(id uint32) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.ids = slices.DeleteFunc(slices.Clone(v.ids), func(other uint32) bool { return other == id })
}

func (v *VolumeSet) list() []uint32 {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.ids
}
