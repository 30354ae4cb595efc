package output

import (
	"io"
	"text/tabwriter"
)

const columnGap = 2

// Table returns a writer that aligns tab-separated columns on the left. It must be flushed.
func Table(w io.Writer) *tabwriter.Writer { return tabwriter.NewWriter(w, 0, 0, columnGap, ' ', 0) }

// RightAlignedTable is Table for columns of numbers.
func RightAlignedTable(w io.Writer) *tabwriter.Writer {
	return tabwriter.NewWriter(w, 0, 0, columnGap, ' ', tabwriter.AlignRight)
}
