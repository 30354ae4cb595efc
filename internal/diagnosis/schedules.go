package diagnosis

import (
	"fmt"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func (j *judge) schedules() {
	if len(j.FailingSchedules) == 0 {
		return
	}
	first, others := j.FailingSchedules[0], ""
	if n := len(j.FailingSchedules) - 1; n > 0 {
		others = fmt.Sprintf(", and so have those of %d more schedules", n)
	}
	every := proto.FormatDuration(time.Duration(first.EverySeconds) * time.Second)
	j.add(Warning, "schedule_failed",
		fmt.Sprintf("The snapshot of %.300q that is due every %s has failed%s: %.300s", first.Path, every, others, first.Fault),
		"Remove the cause; the master tries again within a minute. 'distrifs snapshot schedule PATH' shows each rule.")
}
