package diagnosis

import (
	"fmt"
	"time"

	"github.com/distrifs/distrifs/proto/pb"
)

// MirrorLagLimit returns the lag from which a mirror is late. One that has no interval may run daily.
func MirrorLagLimit(m *pb.Mirror) time.Duration {
	if m.EverySeconds == 0 {
		return 48 * time.Hour
	}
	return max(3*time.Duration(min(m.EverySeconds, 1<<30))*time.Second, time.Minute)
}

// MirrorIsActive reports whether rounds are expected.
func MirrorIsActive(m *pb.Mirror) bool {
	return m.Role == pb.Mirror_SOURCE || m.Role == pb.Mirror_TARGET
}

// MirrorIsLate reports whether a mirror's copy is older than it should be.
func MirrorIsLate(m *pb.Mirror) bool {
	return MirrorIsActive(m) && m.LagMs > uint64(MirrorLagLimit(m).Milliseconds())
}

// MirrorLag formats the age of a mirror's copy.
func MirrorLag(m *pb.Mirror) string {
	lag := (time.Duration(m.LagMs/1000) * time.Second).String()
	if m.Base == 0 {
		return "no complete copy after " + lag
	}
	return lag
}

// MirrorState describes a mirror in a few words.
func MirrorState(m *pb.Mirror) (string, Severity) {
	switch {
	case m.Role == pb.Mirror_PROMOTED:
		return "promoted", OK
	case m.Role == pb.Mirror_PROMOTING:
		return "being promoted", Warning
	case m.Fault != "":
		return "failing", Warning
	case MirrorIsLate(m):
		return "late", Warning
	case len(m.Round) > 0 && m.Holder == "":
		return "interrupted", OK
	case len(m.Round) > 0 || m.Next != 0:
		return "in a round", OK
	}
	return "ok", OK
}

// MirrorName says which way a mirror goes.
func MirrorName(m *pb.Mirror) string {
	if m.Role == pb.Mirror_SOURCE {
		return fmt.Sprintf("of %.300q to %.300q", m.Path, m.Peer)
	}
	return fmt.Sprintf("of %.300q to %.300q", m.Peer, m.Path)
}

func (j *judge) mirrors() {
	worst := func(match func(*pb.Mirror) bool) (found *pb.Mirror, others string) {
		count := 0
		for _, m := range j.Mirrors {
			if match(m) {
				if count++; m.LagMs >= found.GetLagMs() {
					found = m
				}
			}
		}
		if count > 1 {
			others = fmt.Sprintf(" (and %d more)", count-1)
		}
		return found, others
	}
	if m, others := worst(func(m *pb.Mirror) bool { return MirrorIsActive(m) && m.Fault != "" }); m != nil {
		j.add(Warning, "mirror_failed", fmt.Sprintf("The last round of the mirror %s%s has failed: %.300s", MirrorName(m), others, m.Fault),
			"Remove the cause. A mirror that runs tries again by itself, and the target keeps its last complete snapshot. "+
				"If the target has been promoted, fail back or run 'distrifs mirror forget'.")
	}
	if m, others := worst(MirrorIsLate); m != nil {
		retire := "To retire it, run 'distrifs mirror promote' and then 'distrifs mirror forget' on the target."
		if m.Role == pb.Mirror_SOURCE {
			retire = "The source holds a snapshot of that age, until 'distrifs mirror forget' releases it."
		}
		j.add(Warning, "mirror_late", fmt.Sprintf("The mirror %s%s is late; its lag: %s.", MirrorName(m), others, MirrorLag(m)),
			"Check that 'distrifs mirror' runs and keeps up. "+retire)
	}
	if m, others := worst(func(m *pb.Mirror) bool { return m.Role == pb.Mirror_PROMOTING }); m != nil {
		j.add(Warning, "mirror_promoting", fmt.Sprintf("The promotion of %.300q%s has not finished, so it is read-only.", m.Path, others),
			"'distrifs mirror status' shows why it failed, if it did. Remove the cause, and run 'distrifs mirror promote' again.")
	}
}
