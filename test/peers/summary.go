package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// mean returns a system's mean ratio over some groups of a run, or "" if there is none.
func (p published) mean(kind, system string, groups ...string) string {
	r := p[kind]
	if r == nil {
		return ""
	}
	return ratioText(r.mean(system, r.measured(groups...)))
}

// summary returns the table of all runs' means. It needs the run in memory, for its columns.
func (p published) summary() string {
	shared := []string{workload.Shared}
	table := tableHead(1, append([]string{"Relative to the best peer", "Workloads"}, p[kindMemory].titles()...)...)
	for _, row := range []struct {
		label, kind string
		groups      []string
	}{
		{"Real programs, slower network", kindProgramsDelay, []string{workload.Everyday}},
		{"Real programs", kindPrograms, []string{workload.Everyday}},
		{"One client", kindMemory, singleClient},
		{"One client, on disk", kindDisk, singleClient},
		{"Two clients", kindMemory, shared},
		{"Two clients, slower network", kindDelay, shared},
	} {
		if p[row.kind] == nil {
			continue
		}
		cells := []string{row.label, fmt.Sprint(len(p[row.kind].measured(row.groups...)))}
		for _, s := range p[kindMemory].Systems {
			cells = append(cells, p.mean(row.kind, s.Name, row.groups...))
		}
		table += tableRow(cells...)
	}
	return table
}

// productionCost returns a sentence that compares the two set-ups of DistriFS.
func (r *results) productionCost() string {
	var parts []string
	for _, group := range []struct{ name, label string }{
		{workload.Data, "in the data workloads"}, {workload.Metadata, "in metadata"},
		{workload.Programs, "in the programs"}, {workload.Shared, "with two clients"},
	} {
		var ratios []float64
		for _, w := range r.measured(group.name) {
			if open, secure := r.speed(reference, w), r.speed(production, w); open > 0 && secure > 0 {
				ratios = append(ratios, secure/open)
			}
		}
		if len(ratios) == 0 {
			continue
		}
		part := ratioText(geometricMean(ratios))
		if len(parts) == 0 {
			part += " of its speed"
		}
		parts = append(parts, part+" "+group.label)
	}
	if len(parts) == 0 {
		return ""
	}
	return wrap("Beside an open cluster with one master, three masters with TLS reach "+
		english.WordSeries(parts, "and")+" (geometric means of the run in memory).", "")
}

var productNames = map[string]string{"moosefs": "MooseFS", "glusterfs": "GlusterFS", "cephfs": "CephFS"}

// productName names a peer as it was measured. CephFS also has a kernel client, which is not.
func (c column) productName() string {
	name := strings.TrimSpace(cmp.Or(productNames[c.Name], c.Name) + " " + c.Version)
	if c.Name == "cephfs" {
		name += " (through FUSE)"
	}
	return name
}
