package diagnosis

import (
	"fmt"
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
