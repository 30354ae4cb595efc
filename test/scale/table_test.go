package scale

import (
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/dustin/go-humanize"
)

// flatWithin is the factor by which the cost for each item may rise between the two sizes.
const flatWithin = 1.5

// row is one measurement.
type row struct {
	name    string
	unit    string
	target  float64 // at most; 0: there is none
	perItem bool    // the value is already divided by the size
}

// column holds the results at one size.
type column struct {
	t      testing.TB
	size   int
	values map[row]float64
	failed map[row]bool
}

func newColumn(t testing.TB, size int) *column {
	return &column{t: t, size: size, values: map[row]float64{}, failed: map[row]bool{}}
}

// record stores a result. An error fails the row and the test, which continues.
func (c *column) record(r row, value float64, err error) {
	c.t.Helper()
	if err != nil {
		c.failed[r] = true
		c.t.Errorf("%s: %v", r.name, err)
		return
	}
	c.values[r] = value
}

func (c *column) cell(r row) string {
	value, ok := c.values[r]
	switch {
	case c.failed[r]:
		return "failed"
	case !ok:
		return "not run"
	}
	return quantity(value, r.unit)
}

func quantity(value float64, unit string) string {
	if value >= 100 {
		return fmt.Sprintf("%.0f %s", value, unit)
	}
	return fmt.Sprintf("%.3g %s", value, unit)
}

// compare runs measure at a tenth of a size and at that size, and prints the table. items names what
// the size counts.
func compare(b *testing.B, items string, size int, rows []row, measure func(*testing.B, *column)) {
	small, large := newColumn(b, max(size/10, 1)), newColumn(b, size)
	for _, c := range []*column{small, large} {
		b.Run(fmt.Sprint(c.size), func(b *testing.B) {
			c.t = b
			for b.Loop() {
				measure(b, c)
			}
		})
	}
	printTable(os.Stdout, items, rows, small, large)
}

func printTable(w io.Writer, items string, rows []row, small, large *column) {
	fmt.Fprintf(w, "\n| | %s %s | %s %[2]s | Target | Ratio of the cost for each | |\n|---|--:|--:|--:|--:|---|\n",
		humanize.Comma(int64(small.size)), items, humanize.Comma(int64(large.size)))
	for _, r := range rows {
		var target, ratio string
		var remarks []string
		if r.target != 0 {
			if target = quantity(r.target, r.unit); large.values[r] > r.target {
				remarks = append(remarks, "over the target")
			}
		}
		if after, ok := large.values[r]; ok && small.values[r] > 0 {
			factor := after / small.values[r]
			if !r.perItem {
				factor *= float64(small.size) / float64(large.size)
			}
			if ratio = fmt.Sprintf("%.2f", factor); factor > flatWithin {
				remarks = append(remarks, "not flat")
			}
		}
		fmt.Fprintf(w, "| %s | %s | %s | %s | %s | %s |\n", r.name, small.cell(r), large.cell(r), target, ratio, strings.Join(remarks, ", "))
	}
	fmt.Fprintln(w)
}

func TestTable(t *testing.T) {
	pause, memory := row{name: "Pause", unit: "s", target: 1}, row{name: "Memory", unit: "B", target: 200, perItem: true}
	repair, idle := row{name: "Repair", unit: "s", target: 120}, row{name: "Idle", unit: "%"}
	small, large := newColumn(t, 100), newColumn(t, 1000)
	small.values = map[row]float64{pause: 0.5, memory: 120, repair: 2}
	large.values, large.failed[repair] = map[row]float64{pause: 0.6, memory: 240}, true
	var got strings.Builder
	printTable(&got, "files", []row{pause, memory, repair, idle}, small, large)
	const want = `
| | 100 files | 1,000 files | Target | Ratio of the cost for each | |
|---|--:|--:|--:|--:|---|
| Pause | 0.5 s | 0.6 s | 1 s | 0.12 |  |
| Memory | 120 B | 240 B | 200 B | 2.00 | over the target, not flat |
| Repair | 2 s | failed | 120 s |  |  |
| Idle | not run | not run |  |  |  |

`
	if got.String() != want {
		t.Errorf("got%swant%s", &got, want)
	}
}
