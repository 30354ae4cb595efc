package workload

import (
	"math"
	"strconv"

	"github.com/dustin/go-humanize"
)

// FormatValue writes a figure with at least three significant digits, down to 0.1.
func FormatValue(v float64) string {
	decimals := 3
	switch {
	case v >= 99.95:
		return humanize.Comma(int64(math.Round(v)))
	case v >= 9.995:
		decimals = 1
	case v >= 0.9995:
		decimals = 2
	}
	return strconv.FormatFloat(v, 'f', decimals, 64)
}
