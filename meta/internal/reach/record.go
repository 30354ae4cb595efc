package reach

import "time"

const (
	probeEvery = 20 * time.Second // for a chunkserver without a failure
	firstAfter = 5 * time.Second  // from when it is first seen in a term
	againAfter = time.Second      // the least pause between two rounds

	condemnAfter = 3 * time.Second // from the end of the first failed round
	minProbation = 5 * time.Second
	maxProbation = 2 * time.Minute
	forgetAfter  = 10 * time.Minute // a failure this long ago no longer lengthens the probation
	streakGap    = time.Minute      // failures further apart are not consecutive
)

// outcome is the result of one round of probes.
type outcome uint8

const (
	unknown     outcome = iota // the witnesses disagree, or do not reach each other either
	reached                    // by most witnesses
	missed                     // by all of them
	unwitnessed                // no other chunkserver can probe
)

// record is the history of one chunkserver's rounds. It reads no clock.
type record struct {
	due, ended time.Time // of the next round, and of the last
	running    bool
	doubted    bool   // it is unreachable, or a chain with it has failed since the last round began
	failures   uint64 // of chains, as last seen

	failingSince, lastFailed time.Time // ends of the first and last of consecutive failed rounds
	passingSince             time.Time
	probation                time.Duration
}

// isDue reports whether a round should begin.
func (r *record) isDue(now time.Time) bool {
	return !r.running && (!now.Before(r.due) || r.doubted && now.Sub(r.ended) >= againAfter)
}

// judge adds a round and returns whether the chunkserver is unreachable now. heard is the time of
// its last heartbeat before the round: one that has stopped altogether is left to be declared dead.
func (r *record) judge(now, heard time.Time, o outcome, unreachable bool) bool {
	r.running, r.ended, r.due = false, now, now.Add(probeEvery)
	switch o {
	case missed:
		if now.Sub(r.lastFailed) > forgetAfter {
			r.probation = 0
		}
		if r.failingSince.IsZero() || now.Sub(r.lastFailed) > streakGap {
			r.failingSince = now
		}
		r.lastFailed, r.passingSince, r.due = now, time.Time{}, now.Add(againAfter)
		unreachable = unreachable || heard.After(r.failingSince) && now.Sub(r.failingSince) >= condemnAfter
	case reached:
		if r.failingSince = (time.Time{}); !unreachable {
			r.passingSince = time.Time{}
		} else if r.passingSince.IsZero() {
			r.passingSince = now
		}
		if probation := max(minProbation, r.probation); unreachable && now.Sub(r.passingSince) >= probation {
			unreachable, r.passingSince, r.probation = false, time.Time{}, min(2*probation, maxProbation)
		}
	case unwitnessed:
		r.failingSince, unreachable = time.Time{}, false
	default:
		r.passingSince = time.Time{}
	}
	return unreachable
}
