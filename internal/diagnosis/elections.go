package diagnosis

import (
	"fmt"
	"time"

	"github.com/distrifs/distrifs/proto"
)

// usualElections within proto.ElectionWindow raise no warning. monitoring/alerts.yml has the number too.
const usualElections = 5

// elections reports a group that flaps, or that would without its longer election timeout.
func (j *judge) elections() {
	var count, timeoutMs uint32
	for _, m := range j.Masters {
		if m.Reachable {
			count, timeoutMs = max(count, m.RecentElections), max(timeoutMs, m.ElectionTimeoutMs)
		}
	}
	if count <= usualElections && timeoutMs == 0 {
		return
	}
	text := fmt.Sprintf("The masters have had %s in %.0f minutes.", counted(uint64(count), "election", "elections"), proto.ElectionWindow.Minutes())
	if timeoutMs != 0 {
		text += fmt.Sprintf(" They keep losing contact for a moment, and now wait %v for a silent leader.", time.Duration(timeoutMs)*time.Millisecond)
	}
	j.add(Warning, "frequent_elections", text, "See 'distrifs events'. Check the masters' hosts for crashes, pauses, swapping and load, and their network.")
}
