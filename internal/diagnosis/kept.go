package diagnosis

func (j *judge) onlyKeptMissing() bool {
	return j.Chunks.GetMissingKept() > 0 && j.Chunks.GetMissingKept() >= j.Chunks.GetMissing()
}

// keptMissing begins the remedy for missing chunks, if some of them are in no live file.
func (j *judge) keptMissing() string {
	const removal = "'distrifs snapshot delete' or 'distrifs trash purge' removes what is not needed. "
	switch n := j.Chunks.GetMissingKept(); {
	case n == 0:
		return ""
	case j.onlyKeptMissing():
		return "No live file is affected: the data is only in snapshots or the trash, and " + removal
	default:
		return counted(n, "missing chunk is", "missing chunks are") + " only in snapshots or the trash, and " + removal
	}
}
