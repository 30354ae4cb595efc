package datadir

// These names give the tests of package datadir_test, which need a whole store, access to
// internals.

const (
	MinProbation  = minProbation
	HangAfter     = hangAfter
	ProbeEvery    = probeEvery
	ProbeName     = probeName
	MedianSamples = medianSamples
	SlowAfter     = slowAfter
)

func (d *Dir) OriginPath() string { return d.originPath() }
