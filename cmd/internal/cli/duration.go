package cli

import (
	"fmt"
	"math/big"
	"regexp"
	"strings"
	"time"
)

const day = 24 * time.Hour

var durationUnits = map[string]time.Duration{
	"ns": time.Nanosecond, "us": time.Microsecond, "µs": time.Microsecond,
	"ms": time.Millisecond, "msec": time.Millisecond, "millisecond": time.Millisecond,
	"s": time.Second, "sec": time.Second, "second": time.Second,
	"m": time.Minute, "min": time.Minute, "minute": time.Minute,
	"h": time.Hour, "hr": time.Hour, "hour": time.Hour,
	"d": day, "day": day,
	"w": 7 * day, "week": 7 * day,
}

var durationTerm = regexp.MustCompile(`^(\d+(?:\.\d+)?|\.\d+)[\s\p{Zs}]*(\pL+)[\s\p{Zs}]*`)

// ParseDuration extends time.ParseDuration by days, weeks, spaces and spelled-out units: "14d",
// "1h 30m", "5 minutes". It refuses "M", which systemd reads as months, and a bare number but 0.
func ParseDuration(text string) (time.Duration, error) {
	rest := strings.TrimSpace(text)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	total := new(big.Rat)
	for {
		term := durationTerm.FindStringSubmatch(rest)
		var unit time.Duration
		if term != nil && term[2] != "M" {
			name := strings.ToLower(term[2])
			if len(name) > 2 && name != "µs" {
				name = strings.TrimSuffix(name, "s")
			}
			unit = durationUnits[name]
		}
		if unit == 0 {
			return 0, fmt.Errorf("%q is not a duration: expected a number with a unit, such as 30s, 20m, 12h or 14d", text)
		}
		total.Add(total, times(term[1], int64(unit)))
		if rest = rest[len(term[0]):]; rest == "" {
			break
		}
	}
	n, ok := floor(total)
	if !ok {
		return 0, fmt.Errorf("duration %q is too long: the maximum is 292 years", text)
	}
	return time.Duration(n), nil
}

// times multiplies a valid decimal number without rounding.
func times(decimal string, unit int64) *big.Rat {
	n, _ := new(big.Rat).SetString(decimal)
	return n.Mul(n, big.NewRat(unit, 1))
}

func floor(r *big.Rat) (n int64, fits bool) {
	whole := new(big.Int).Quo(r.Num(), r.Denom())
	return whole.Int64(), whole.IsInt64()
}
