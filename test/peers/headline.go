package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/distrifs/distrifs/internal/tools/workload"
)

// The README's table has a short run of its own, with the same sizes with and without a delay.
const (
	headlineSystems   = production + ",moosefs,glusterfs,cephfs," + local
	headlineWorkloads = "model_save,model_first,tree_untar,tree_compare,sqlite_commit_scans"
)

func isHeadlineKind(kind string) bool { return kind == kindHeadline || kind == kindHeadlineDelay }

// A headlineRow shows a workload's time as a rate.
type headlineRow struct {
	workload, label, unit string
	amount                float64 // of the unit's numerator in one run
}

func (r *results) headlineRows() []headlineRow {
	c := workload.Config{Size: r.SizeMiB << 20}
	megabytes, files := float64(c.ModelBytes())/1e6, float64(c.TreeFiles())
	return []headlineRow{
		{"model_save", "Write and sync a large file", "MB/s", megabytes},
		{"model_first", "Read it on another host", "MB/s", megabytes},
		{"tree_untar", "Unpack a source tree", "files/s", files},
		{"tree_compare", "Read the tree on another host", "files/s", files},
		{"sqlite_commit_scans", "SQLite: commit, then scan 8 MB", "commits/s", float64(c.SQLiteCommits())},
	}
}

// headline returns the README's text on speed. It needs the headline run without a delay.
func (p published) headline() string {
	first := p[kindHeadline]
	titles := []string{"Without added delay", "Unit"}
	for _, s := range first.Systems {
		titles = append(titles, cmp.Or(map[string]string{production: "DistriFS", local: "Local"}[s.Name], s.productName()))
	}
	table, worstRow, worst := tableHead(2, titles...), "", 0.0
	for _, r := range []*results{first, p[kindHeadlineDelay]} {
		if r == nil {
			continue
		}
		condition := "without delay"
		if r.DelayMs > 0 {
			condition = "with the delay"
			table += tableRow(append([]string{bold(fmt.Sprintf("With %d ms each way", r.DelayMs))}, make([]string, len(titles)-1)...)...)
		}
		for _, row := range r.headlineRows() {
			rates := first.perSystem(func(system string) string {
				return r.cell(system, row.workload).text(func(c cell) string { return workload.FormatValue(row.amount / c.Value) })
			})
			table += tableRow(append([]string{row.label, row.unit}, rates...)...)
			ratio := r.ratio(production, &workload.Workload{Name: row.workload, Unit: "s"})
			if r.has(row.workload) && (worstRow == "" || ratio < worst) {
				worstRow, worst = fmt.Sprintf("%q %s", row.label, condition), ratio
			}
		}
	}
	intro := fmt.Sprintf("DistriFS ran with three masters and TLS, as in the guide. Every system but the local directory kept three copies. "+
		"All hosts shared one %d-core machine, with stores %s, so a real cluster differs. The figures are "+
		"[medians of %d rounds](docs/bench/README.md#real-programs), and higher is better.", first.Cores, first.storeText(), first.Rounds)
	after := []string{fmt.Sprintf("The worst row is %s, at %.2f of the best peer's speed.", worstRow, worst)}
	if p[kindHeadlineDelay] != nil {
		after = append(after, "The added delay also limits the bandwidth.")
	}
	if link := p[kindLink]; link != nil {
		after = append(after, link.linkSentence())
	}
	return paragraphs(wrap(intro, ""), table, wrap(strings.Join(after, " "), ""))
}
