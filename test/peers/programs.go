package main

import (
	"slices"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// local is the directory of the stores itself. It shows the least time that a workload can take.
const local = "local"

func localDirectory(store string) *system {
	return &system{name: local, external: []string{store, store}, local: true}
}

// programGroups are the groups of a run with -programs. Only the first counts in the summaries.
var programGroups = []string{workload.Everyday, workload.Trees, workload.Databases}

func programWorkloads(c workload.Config) []*workload.Workload {
	return slices.Concat(workload.EverydayWorkloads(c), workload.TreeWorkloads(c), workload.DatabaseWorkloads(c))
}

// allWorkloads returns the workloads of every kind of run.
func allWorkloads(c workload.Config) []*workload.Workload {
	return slices.Concat(workload.All(c), programWorkloads(c))
}

func isProgramsKind(kind string) bool {
	return kind == kindPrograms || kind == kindProgramsDelay || isHeadlineKind(kind)
}

// subject returns the set-up that the Ratio column is about. Real programs are judged on the set-up
// that people run.
func (r *results) subject() string {
	if isProgramsKind(r.Kind) && slices.Contains(r.titles(), production) {
		return production
	}
	return reference
}
