package main

import (
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// markdown returns the section of a run, without the scaling table.
func (r *results) markdown() string {
	if r.Kind == kindLink {
		return paragraphs(wrap(r.conditions(), ""), r.linkTable(), r.failureNote())
	}
	if isProgramsKind(r.Kind) {
		return paragraphs(
			wrap(r.conditions(), ""),
			r.comparison("Real programs", r.measured(workload.Everyday)),
			r.comparison("Trees", r.measured(workload.Trees)),
			r.comparison("Databases", r.measured(workload.Databases)),
			r.failureNote())
	}
	single, shared := r.measured(singleClient...), r.measured(workload.Shared)
	return paragraphs(
		wrap(r.conditions(), ""),
		r.comparison("One client", single), r.directNote(),
		r.comparison("Two clients", shared), r.failureNote(),
		r.latencyTable())
}

func paragraphs(parts ...string) string {
	return strings.Join(slices.DeleteFunc(parts, func(p string) bool { return p == "" }), "\n")
}

// wrap breaks prose at the manual's width, and indents all lines but the first.
func wrap(text, indent string) string {
	const width = 100
	var out, line string
	for _, word := range strings.Fields(text) {
		switch {
		case line == "":
			line = word
		case utf8.RuneCountInString(line+" "+word) > width:
			out, line = out+line+"\n", indent+word
		default:
			line += " " + word
		}
	}
	return out + line + "\n"
}

func tableRow(cells ...string) string { return "| " + strings.Join(cells, " | ") + " |\n" }

// tableHead aligns the first columns to the left, and the others to the right.
func tableHead(left int, titles ...string) string {
	return tableRow(titles...) + "|" + strings.Repeat("---|", left) + strings.Repeat("--:|", len(titles)-left) + "\n"
}

// perSystem returns a text for each column.
func (r *results) perSystem(text func(system string) string) (cells []string) {
	for _, s := range r.Systems {
		cells = append(cells, text(s.Name))
	}
	return cells
}

func (r *results) titles() []string { return r.perSystem(func(name string) string { return name }) }

// cells returns a row's text for each column.
func (r *results) cells(row string, format func(cell) string) []string {
	return r.perSystem(func(system string) string { return r.cell(system, row).text(format) })
}

func (c cell) text(format func(cell) string) string {
	switch {
	case c.rounds == 0:
		return ""
	case c.failed > 0:
		return "failed"
	}
	return format(c)
}

func figure(c cell) string { return workload.FormatValue(c.Value) }

func ratioText(ratio float64) string {
	switch {
	case ratio == 0:
		return ""
	case ratio < 0.01:
		return fmt.Sprintf("%.1g", ratio)
	}
	return fmt.Sprintf("%.2f", ratio)
}

func (r *results) storeText() string {
	if r.InMemory {
		return "in memory"
	}
	return "on one disk"
}

func (r *results) conditions() string {
	text := fmt.Sprintf("Measured on %s with %d cores, Linux %s and stores %s. Rounds: %d. Largest file: %d MiB.",
		r.Date, r.Cores, r.Kernel, r.storeText(), r.Rounds, r.SizeMiB)
	if isProgramsKind(r.Kind) {
		text += fmt.Sprintf(" Pause before a repeat: %g s. The ratio is that of %s; above 1 is faster.", r.Seconds, r.subject())
	} else if r.Kind != kindLink {
		text += fmt.Sprintf(" Timed workloads: %g s.", r.Seconds)
	}
	if trip := r.cell(r.subject(), roundTripRow); r.DelayMs > 0 && trip.valid() {
		text += fmt.Sprintf(" Delay: %d ms each way, for an idle round trip of %.1f ms.", r.DelayMs, trip.Value)
	}
	if r.RateMbit > 0 {
		text += fmt.Sprintf(" Links: %s each way, which carries %.0f MB/s of TCP payload.", r.rateText(), r.linkCapacity())
	}
	if r.MountOptions != "" {
		text += " Mount options: `" + r.MountOptions + "`."
	}
	var versions []string // the raw results also have the commit of DistriFS
	for _, s := range r.Systems {
		if s.Version != "" && !s.Ours {
			versions = append(versions, s.Name+" "+s.Version)
		}
	}
	if len(versions) > 0 {
		text += " Peers: " + strings.Join(versions, ", ") + "."
	}
	if !r.Complete {
		text += " **The run is incomplete.**"
	}
	return text
}

// rowLabel marks the workloads that directNote is about.
func rowLabel(w *workload.Workload) string {
	if w.In(workload.DirectWrite) {
		return w.Name + " †"
	}
	return w.Name
}

// syncWorkload is the row beside which the table says which systems sync.
const syncWorkload = "fsync_write_4k"

func (r *results) comparison(title string, list []*workload.Workload) string {
	if len(list) == 0 {
		return ""
	}
	line := func(label, unit string, cells []string, ratio string) []string {
		return slices.Concat([]string{label, unit}, cells, []string{ratio})
	}
	table := tableHead(2, line(title, "Unit", r.titles(), "Ratio")...)
	for _, w := range list {
		table += tableRow(line(rowLabel(w), w.Unit, r.cells(w.Name, figure), ratioText(r.ratio(r.subject(), w)))...)
		if w.Name == syncWorkload && r.has(syncsRow) {
			table += tableRow(line("… syncs every copy?", "calls", r.cells(syncsRow, syncVerdict), "")...)
		}
	}
	mean := func(system string) string { return ratioText(r.mean(system, list)) }
	if ours := mean(r.subject()); ours != "" {
		table += tableRow(line("**Geometric mean of the ratios**", "", r.perSystem(mean), bold(ours))...)
	}
	return table
}

func bold(text string) string {
	if text == "" {
		return ""
	}
	return "**" + text + "**"
}

func syncVerdict(c cell) string {
	if c.Value >= copies {
		return fmt.Sprintf("yes (%.1f)", c.Value)
	}
	return fmt.Sprintf("no (%.1f)", c.Value)
}

func (r *results) directNote() string {
	if len(r.measured(workload.DirectWrite)) == 0 {
		return ""
	}
	return wrap("† MooseFS and GlusterFS buffer `O_DIRECT` writes in the client; DistriFS and CephFS wait for the replicas.", "")
}

func (r *results) failureNote() string {
	var notes []string
	for _, system := range r.Systems {
		var failures []string
		for _, w := range allWorkloads(workload.Config{}) {
			c, reason := r.cell(system.Name, w.Name), "an error"
			if c.stale == c.failed {
				reason = workload.ErrStale.Error()
			}
			if c.failed > 0 {
				failures = append(failures, fmt.Sprintf("%s (%s in %d of %d rounds)", w.Name, reason, c.failed, c.rounds))
			}
		}
		if len(failures) > 0 {
			notes = append(notes, wrap(fmt.Sprintf("- %s failed %s.", system.Name, strings.Join(failures, ", ")), "  "))
		}
	}
	return strings.Join(notes, "")
}

func (r *results) latencyTable() string {
	list := r.measured(workload.Data)
	if len(list) == 0 {
		return ""
	}
	percentiles := func(c cell) string { return workload.FormatValue(c.P50) + " / " + workload.FormatValue(c.P99) }
	table := tableHead(1, append([]string{"Latency in µs, p50 / p99"}, r.titles()...)...)
	for _, w := range list {
		table += tableRow(append([]string{rowLabel(w)}, r.cells(w.Name, percentiles)...)...)
	}
	return table
}

func (r *results) scalingTable() string {
	share := func(c cell) string { return fmt.Sprintf("%.1f%%", 100*c.SlowestShare) }
	var rows string
	for _, w := range r.measured(workload.Scaling) {
		for _, s := range r.Systems {
			two, many := r.cell(s.Name, w.Name), r.cell(s.Name, workload.WithManyMounts(w.Name))
			if many.rounds == 0 {
				continue
			}
			ratio := ""
			if two.Value > 0 {
				ratio = ratioText(many.Value / two.Value)
			}
			rows += tableRow(w.Name, s.Name, two.text(figure), many.text(figure), ratio, two.text(share), many.text(share))
		}
	}
	if rows == "" {
		return ""
	}
	many := fmt.Sprint(workload.ManyMounts)
	return tableHead(2, "Workload", "System", "2 mounts, ops/s", many+" mounts, ops/s", "Ratio", "Slowest of 2", "Slowest of "+many) + rows
}
