package main

import (
	"fmt"
	"slices"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// fullLink is the share of a link's capacity from which the manual says that a workload fills it.
const fullLink = 0.9

// linkCapacity returns the MB/s of TCP payload that a link carries. The limit counts whole Ethernet
// frames of 1,514 bytes, of which 66 are headers.
func (r *results) linkCapacity() float64 { return float64(r.RateMbit) / 8 * 1448 / 1514 }

func (r *results) rateText() string {
	if r.RateMbit%1000 == 0 {
		return fmt.Sprintf("%d Gbit/s", r.RateMbit/1000)
	}
	return fmt.Sprintf("%d Mbit/s", r.RateMbit)
}

// linkSpeeds returns the range of DistriFS's sequential figures. The slowest is 0 if one is missing.
func (r *results) linkSpeeds() (slowest, fastest float64) {
	var speeds []float64
	for _, w := range r.measured(workload.Data) {
		if w.Unit == "MB/s" {
			speeds = append(speeds, r.cell(reference, w.Name).Value, r.cell(production, w.Name).Value)
		}
	}
	if len(speeds) == 0 {
		return 0, 0
	}
	return slices.Min(speeds), slices.Max(speeds)
}

func (r *results) linkTable() string {
	table := tableHead(2, append([]string{"One client", "Unit"}, r.titles()...)...)
	for _, w := range r.measured(singleClient...) {
		table += tableRow(append([]string{w.Name, w.Unit}, r.cells(w.Name, figure)...)...)
	}
	return table
}

// linkSentence returns the README's sentence on the run.
func (r *results) linkSentence() string {
	slowest, fastest := r.linkSpeeds()
	speeds := fmt.Sprintf("%.0f to %.0f MB/s", slowest, fastest)
	if slowest >= fullLink*r.linkCapacity() {
		return fmt.Sprintf("Sequential I/O fills a %s link (%s) in both set-ups.", r.rateText(), speeds)
	}
	return fmt.Sprintf("Sequential I/O reaches %s on a %s link.", speeds, r.rateText())
}
