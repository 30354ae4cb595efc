package mirror

import (
	"slices"
	"time"
)

// maxDays bounds the days of which a target keeps a round.
const maxDays = 30

// MostRounds returns how many rounds a target can have with a value of Options.Keep.
func MostRounds(keep uint32) uint32 { return keep + max(min(keep, maxDays), 1) - 1 }

// expired returns the rounds that a target does not keep. It keeps the newest ones, and the last one of
// each of as many days, so that frequent rounds of a damaged source do not displace all history. Days
// without a round do not count. The names are in order, the oldest first.
func expired(rounds []string, keep uint32) map[string]bool {
	old := map[string]bool{}
	var newer, days uint32
	var lastDay string
	for _, name := range slices.Backward(rounds) {
		day := name[:min(len(name), len(roundPrefix)+len(time.DateOnly))]
		daily := day != lastDay && days < min(keep, maxDays)
		if daily {
			days, lastDay = days+1, day
		}
		if newer++; newer > keep && !daily {
			old[name] = true
		}
	}
	return old
}

// Expiring counts the rounds that a value of Options.Keep would delete now.
func (s Status) Expiring(keep uint32) int { return len(expired(s.rounds, keep)) }
