package diagnosis

import "github.com/distrifs/distrifs/proto/pb"

func (j *judge) freeSpace() string { return j.makeSpace() + " The work then resumes by itself." }

// pauseText describes the background work that waits for space, or returns "".
func pauseText(r *pb.RepairStatus) string {
	if r.GetPaused() == 0 {
		return ""
	}
	return "paused for " + counted(r.Paused, "chunk", "chunks") + ": " + r.PauseReason
}

func (j *judge) reserve() {
	if text := pauseText(j.Repair); text != "" {
		j.add(Warning, "repair_paused", "Background work is "+text+".", j.freeSpace())
	}
}
