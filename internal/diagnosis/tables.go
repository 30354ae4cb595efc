package diagnosis

import (
	"fmt"
	"strings"
)

const tableNearLimit = 0.8

func (j *judge) tables() {
	fill := j.FullestTable
	if fill.GetShare() < tableNearLimit {
		return
	}
	remedy := "Delete files and empty the trash."
	if fill.LoweredBySnapshots {
		remedy = "Delete files, empty the trash, or delete snapshots; the limit is higher without any."
	}
	if fill.Share >= 1 {
		j.add(Critical, "table_full", fmt.Sprintf("The master's table of %s is full, so creating files fails.", fill.Table), remedy)
		return
	}
	j.add(Warning, "table_near_limit", fmt.Sprintf("The master's table of %s is %d%% full.", fill.Table, int(fill.Share*100)), remedy)
}

// memoryNearLimit is lower than tableNearLimit, because heavy users are refused before the limit.
const memoryNearLimit = 0.75

func (j *judge) memory() {
	m := j.MetadataMemory
	if m.GetLimitBytes() == 0 || float64(m.UsedBytes) < memoryNearLimit*float64(m.LimitBytes) {
		return
	}
	use := fmt.Sprintf("Metadata takes %d of the %d MiB that the masters' memory allows", m.UsedBytes>>20, m.LimitBytes>>20)
	who := fmt.Sprintf("User %d has the most, about %d MiB.", m.User, m.UserBytes>>20)
	if m.Path != "" {
		who += fmt.Sprintf(" Of the volumes, %.300q has the most, about %d MiB.", m.Path, m.VolumeBytes>>20)
	}
	remedy := fmt.Sprintf("Delete files, extended attributes, snapshots or the trash, or restart %s with more than its %d MiB of memory.",
		strings.TrimSpace("the master "+m.Master), m.MasterBytes>>20)
	switch {
	case m.UsedBytes >= m.LimitBytes:
		j.add(Critical, "memory_full", use+", so creating files fails. "+who, remedy)
	case m.UsedBytes >= m.HeavyLimitBytes:
		j.add(Warning, "memory_near_limit", use+", so creating files fails for its heaviest users. "+who, remedy)
	default:
		j.add(Warning, "memory_near_limit", use+". "+who, remedy)
	}
}
