package diagnosis

func (j *judge) onlyKeptMissing() bool {
	return j.Chunks.GetMissingKept() > 0 && j.Chunks.GetMissingKept() >= j.Chunks.GetMissing()
}

// withKeptMissing extends the remedy for missing chunks, if some of them are in no live file.
func (j *judge) withKeptMissing(remedy string) string {
	const removal = "'distrifs snapshot delete' or 'distrifs trash purge' removes what is not needed."
	switch n := j.Chunks.GetMissingKept(); {
	case n == 0:
		return remedy
	case j.onlyKeptMissing():
		return "No live file is affected: the data is only in snapshots or the trash, and " + removal + " " + remedy
	default:
		return remedy + " Of all missing chunks, " + counted(n, "is", "are") + " only in snapshots or the trash, and " + removal
	}
}
