package diagnosis

import (
	"fmt"
	"time"

	"github.com/distrifs/distrifs/proto"
)

func (j *judge) clock() {
	jump, direction := time.Duration(j.ClockJumpSeconds)*time.Second, "ahead"
	if jump == 0 {
		return
	}
	if jump < 0 {
		direction = "back"
	}
	j.add(Warning, "clock_jump",
		fmt.Sprintf("The leader's clock has jumped %s by %s, against its earlier time or that of most chunkservers.",
			direction, proto.FormatDuration(jump.Abs().Round(time.Minute))),
		"Check the clocks with 'distrifs doctor'. This warning ends within an hour once they are right.")
}
