package output

import (
	"fmt"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"github.com/distrifs/distrifs/internal/printable"
)

// Printable quotes a name that contains control characters or invalid UTF-8.
func Printable(name string) string { return printable.Name(name) }

// Count formats a number with thousands separators.
func Count(n uint64) string { return humanize.Comma(int64(n)) }

// Counted formats a number and a noun, in the plural if needed.
func Counted(n uint64, noun string) string {
	return Count(n) + " " + english.PluralWord(int(n), noun, "")
}

// Chunks formats a number of chunks.
func Chunks(n uint64) string { return Counted(n, "chunk") }

// Percent formats a share, rounded up as df(1) does.
func Percent(part, whole uint64) string {
	if whole == 0 {
		return "-"
	}
	return fmt.Sprintf("%.0f%%", float64(part)/float64(whole)*100+0.4999)
}

// Highlight formats a count that should be 0, and marks it if it is not.
func Highlight(n int, what string) string {
	if n == 0 {
		return "0 " + what
	}
	return fmt.Sprintf("%s %s  <---", humanize.Comma(int64(n)), what)
}

// Ago formats an age given in milliseconds.
func Ago(ms uint64) string {
	d := time.Duration(ms) * time.Millisecond
	if d < time.Minute {
		return fmt.Sprintf("%.1f s ago", d.Seconds())
	}
	return d.Round(time.Second).String() + " ago"
}
